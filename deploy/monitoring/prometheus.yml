# Scrapes a Squall cluster that uses TLS. docs/metrics.md explains the certificate.
# Without TLS, remove `scheme` and `tls_config`.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # List every master: only the current leader exports topology metrics.
  - job_name: squall-master
    scheme: https
    tls_config: &tls
      ca_file: certs/ca.crt
      cert_file: certs/prometheus.crt
      key_file: certs/prometheus.key
    static_configs:
      - targets: ["master-1.example.org:7401", "master-2.example.org:7401", "master-3.example.org:7401"]

  - job_name: squall-worker
    scheme: https
    tls_config: *tls
    static_configs:
      - targets: ["worker-1.example.org:7501", "worker-2.example.org:7501", "worker-3.example.org:7501"]
