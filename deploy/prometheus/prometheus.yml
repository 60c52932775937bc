# Add this to your Prometheus configuration. ca.crt is a copy of any member's keys/ca.crt.
rule_files: [alerts.yml]
scrape_configs:
  - job_name: raftmft
    scrape_interval: 15s
    scheme: https
    tls_config: {ca_file: ca.crt}
    static_configs:
      - targets: ["a.example:7480", "b.example:7480", "c.example:7480"]
