# Example configuration for the nodes in compose.cluster.yaml. See "Monitoring and alerting" in the manual.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # Use one job per cluster, with a name that starts with "hearth". Scrape each node directly, not the load balancer.
  - job_name: hearth
    static_configs:
      - targets: [hearth1:9090, hearth2:9090, hearth3:9090]
