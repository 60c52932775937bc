// The text about the cluster's certificate authority, on the Certificates page.

import { action } from "../shared/phrases.js";

export const AUTHORITY = {
  authority: {
    title: "Cluster CA", members: "Member certificates",
    httpsBundle: "Download bundle for HTTPS and FTPS", adminBundle: "Download bundle for the admin port",
  },
  labels: {
    used_by_members: "Accepted by members", used_for_clients: "Seen by clients", rotates: "Next automatic rotation",
    allow_offline: "Rotate although members are unreachable",
  },
  actions: {
    authorityRotate: action("Rotate CA", "Replaces the cluster's certificate authority (CA) and its key. Clients that "
      + "trust it need the new bundle before the overlap ends. If a host was stolen, remove its member first."),
    authorityFinish: action("End overlap", "Clients see only the new CA from now on."),
  },
};
