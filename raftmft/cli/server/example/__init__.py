"""The example site of `raftmft dev --example`. In a checkout, site.yaml is a link to deploy/example/site.yaml."""
