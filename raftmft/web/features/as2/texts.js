// The text of the pages for AS2, and of the fields of an AS2 connection.

import { number } from "../../shared/format.js";
import { action, edit } from "../../shared/phrases.js";

const OURS = { submit: "Add", hints: {
  as2_certificate: "PEM, DER, PKCS #7 or PKCS #12. Without a file, a self-signed certificate is generated." } };
const TEST = "Sends a message that nobody can decrypt. No file is delivered, but the partner's log shows a failure.";
const REPLACES = "To cancel a scheduled switch, activate the active certificate again.";

export const TEXTS = {
  pages: {
    as2: "AS2", "as2-identity": "AS2 identity", "as2-partner": "AS2 partner", "as2-sheet": "AS2 connection sheet",
    "as2-messages": "AS2 messages", "as2-message": "AS2 message",
  },
  about: {
    as2: "The AS2 IDs and certificates with which you and your trading partners exchange EDI and other documents.",
    "as2-messages": "Received and sent messages, with their receipts (MDNs) and evidence.",
  },
  problems: { "as2-partners": ["AS2", "Show the partner"], "as2-evidence": ["AS2 evidence", "Show the options"] },
  labels: {
    as2_id: "AS2 ID", as2_identity: "Our identity", as2_partner: "AS2 partner", as2_partners: "AS2 partners",
    as2_user: "User", as2_directory: "Directory", as2_if_exists: "If the name exists", as2_max_size: "Maximum size",
    as2_mdn_url: "URL for asynchronous receipts", as2_mdn_ca: "CA for asynchronous receipts",
    as2_allow_unsigned: "Accept unsigned messages", as2_allow_unencrypted: "Accept unencrypted messages",
    as2_allow_expired: "Use expired certificates", as2_requested_mic: "Use the requested digest for the MIC",
    as2_legacy_algorithms: "Allow legacy algorithms", as2_connections: "Connections", as2_expiry: "Certificate expiry",
    as2_certificate: "Certificate file", as2_key: "Private key file", as2_passphrase: "Passphrase", as2_usage: "Usage",
    as2_bits: "Key size in bits", as2_days: "Validity in days", as2_at: "Time of the switch",
    as2_certificate_subject: "Certificate", as2_direction: "Direction", as2_from: "From", as2_to: "To",
    as2_message_id: "Message-ID", as2_protection: "Protection", as2_mic: "Digest (MIC)", as2_mdn: "Receipt (MDN)",
    as2_repeats: "Repeats", as2_content: "Content", as2_evidence_bytes: "AS2 evidence, at most",
    as2_signing: "Signature", as2_encryption: "Encryption", as2_compress: "Compress", as2_oaep: "Use RSA-OAEP",
    as2_base64: "Encode in base64", as2_content_type: "Content type", as2_unsigned_mdn: "Accept unsigned receipts",
    as2_mdn_timeout_s: "Timeout for the receipt", as2_trust_duplicates: "Trust duplicate warnings",
    as2_subject: "Subject", as2_headers: "Additional headers",
    as2_outcome: "Outcome", as2_reason: "Partner's answer", as2_file: "The file at the partner",
    send_test_file: "Deliver a test file", test_first: "Test before saving",
  },
  hints: {
    as2_id: "It is case-sensitive.", as2_identity: "Needed only if you have several.",
    as2_user: "Received files are uploads of this user, whose protocols must include as2. Leave empty to only send.",
    as2_directory: "For received files, as the user sees it. Default: /.", as2_max_size: "Default: 4 GiB.",
    as2_mdn_url: "Our receipts (MDNs) go only to this URL, whichever one a message names.",
    as2_allow_unsigned: "Anyone who knows the AS2 IDs can then upload files as the user.",
    as2_legacy_algorithms: "SHA-1, MD5, 3DES and short RSA keys.",
    as2_requested_mic: "For a partner that signs with another digest than it requests, and rejects our receipts.",
    as2_certificate: "PEM, DER or PKCS #7. Afterward, confirm its fingerprint with the partner.",
    as2_key: "Only if the certificate file does not contain it.", as2_passphrase: "Of an imported key, if it has one.",
    as2_bits: "Of a generated key. Default: 3072.", as2_days: "Of a generated certificate. Default: 730.",
    as2_at: "In your time zone. Leave empty to switch now.",
    as2_mdn: "With sync, it is the reply. With async, the partner posts it to this cluster later.",
    as2_content_type: "Default: application/octet-stream.", as2_mdn_timeout_s: "Default: 5m for sync, 1h for async.",
    as2_trust_duplicates: "A message counts as delivered if its receipt calls it a duplicate, but has no digest.",
    as2_subject: "{{name}} is the file's name. Default: AS2 message.",
    as2_headers: "One per line, such as X-File: {{name}}. For a secret, write {{password}} and set the password.",
    test_first: TEST,
    send_test_file: "The partner processes raftmft-test.txt like any other file, so ask first.",
  },
  actions: {
    identityAs2Add: action("Add identity", "An identity is your own AS2 ID with its certificate. The private key is "
      + "stored encrypted, and is never shown or exported.", OURS),
    identityAs2Set: edit("A new AS2 ID applies immediately to all partners of this identity."),
    identityAs2Remove: action("Remove", "This is refused while a partner uses the identity."),
    identityCertificateAdd: action("Add certificate", "It decrypts immediately, and signs once you activate it.", OURS),
    identityCertificateActivate: action("Activate", "Our messages are then signed with this certificate, "
      + `so all partners must have it. ${REPLACES}`),
    identityCertificateRemove: action("Remove", "Remove a certificate once no partner encrypts to it."),
    partnerAs2Add: action("Add partner", "By default, the partner must sign and encrypt its messages. To send to it, "
      + "also add its AS2 server afterward.", { submit: "Add" }),
    partnerAs2Set: edit("The change applies to the next message."),
    partnerAs2Remove: action("Remove", "This is refused while a connection uses the partner."),
    partnerCertificateAdd: action("Add certificate", "The partner can sign with it immediately. Messages are "
      + "encrypted to it once you activate it, or as soon as no valid one is active.", { submit: "Add" }),
    partnerCertificateActivate: action("Activate", `Our messages are then encrypted to this certificate. ${REPLACES}`),
    partnerCertificateRemove: action("Remove", "Remove a certificate once the partner no longer signs with it."),
    as2MessageSettle: action("Settle", "Ask the partner first. A retry of the event then continues with the next "
      + "action if the file has arrived, and sends a new message if it is missing."),
    as2ConnectionTest: action("Test", `${TEST} The partner's refusal shows whether the AS2 IDs and its `
      + "certificate match. Only a test file checks the rest."),
  },
  as2: {
    partners: "Partners", identities: "Our identities", certificates: "Certificates", download: "Download",
    unknownSenders: "Requests that matched no partner",
    refusals: "Refused messages and receipts", needsAttention: "needs attention", toMessage: "Show the message",
    noIdentities: ["No identities", "Add your own AS2 ID and certificate first, and then your partners."],
    noPartners: ["No partners", "You need the partner's AS2 ID and certificate."],
    noMessages: ["No messages", "Refused messages are listed on the page of their partner."],
    noUser: "None, so its messages are refused", andMore: (count) => ` and ${number(count)} more`,
    searchContinues: "Older messages have not been searched yet. The next page continues the search.",
    export: "Export evidence", exportWithoutContent: "Export without content",
    rollover: {
      identity: "All certificates decrypt, and the active one signs. A receipt is signed with the one to which its "
        + "message was encrypted.",
      partner: "All unexpired signing certificates are accepted, and our messages are encrypted to the active one.",
    },
    usages: {
      "": "as the certificate declares", both: "signing and encryption", signing: "signing", encryption: "encryption",
    },
    outcomes: { not_made: "not made", made: "made", refused: "refused", unknown: "unknown" },
    directions: { "": "any", in: "incoming", out: "outgoing" },
    contents: {
      kept: "Kept as evidence", none: "Not kept", uninspected: "Withheld: the file has not passed inspection",
      recalled: "Withheld: an administrator has removed the file",
    },
  },
};
