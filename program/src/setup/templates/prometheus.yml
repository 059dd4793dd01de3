# Lets Prometheus read the metrics of the site. Put ca.crt beside this file, and list the file in `scrape_config_files`,
# or copy its jobs. The alert rules in /usr/share/doc/keyway/docs/prometheus need these job names.
scrape_configs:
  - job_name: keyway
    scheme: https
    tls_config: { ca_file: ca.crt }
    @LOGIN@
    static_configs:
      - targets: @PROXIES@
  - job_name: keyway-dashboard
    scheme: https
    tls_config: { ca_file: ca.crt }
    @LOGIN@
    static_configs:
      - targets: @ALL_DASHBOARDS@
