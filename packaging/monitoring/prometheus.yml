# Lets Prometheus read a cluster. docs/guides/telemetry.md explains where the two files come from.
global:
  external_labels:
    # The address at which browsers reach the cluster. Alerts link to its dashboard.
    runi_url: https://127.0.0.1:7411

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: runi
    scheme: https
    scrape_interval: 15s
    oauth2:
      client_id: prometheus
      client_secret_file: runi-token
      token_url: https://127.0.0.1:7411/oauth/token
      tls_config:
        ca_file: ca.pem
    tls_config:
      ca_file: ca.pem
    static_configs:
      # All servers.
      - targets: ["127.0.0.1:7411"]
