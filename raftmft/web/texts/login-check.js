// The text of the login check and of refused logins. Reasons and causes come from the node.

export const LOGIN_CHECK = {
  pages: { refusals: "Refused logins" },
  about: { refusals: "Why users were refused in the last 7 days. Open a user to see how to fix it." },
  labels: { refusal_cause: "Cause", refusal_count: "Attempts" },
  loginCheck: {
    title: "Login", from: (address) => `Login from ${address}`, cannot: "cannot log in",
    verdicts: { admitted: "admitted", depends: "depends", refused: "refused" },
    notAllowed: "not allowed", noKey: "none",
    with: (credentials) => `with ${credentials.join(" or ")}`,
    address: "Client's IP address", check: "Check address",
    others: "Protocols and credentials that this user does not have",
    ask: (role) => `Ask ${role === "manager" ? "an operator" : `an ${role}`} to run:`,
    change: (label) => `Change: ${label}`,
    older: (count) => `Older refused logins (${count})`,
    none: "No login was refused in the last 7 days.",
    more: "Only the latest entries are shown. Search for a user to see older ones.",
    banned: ({ network, has_logged_in }) => `${network} is banned. ${has_logged_in
      ? "The user has logged in from there."
      : "Only refused logins came from there, so confirm that the address is the user's."}`,
    until: "The ban ends",
  },
};
