# An example for the servers of compose.cluster.yaml. The chapter "Monitoring" of the manual explains it.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # One job for each cluster. Its name begins with "hearth". List every server, not the load balancer.
  - job_name: hearth
    static_configs:
      - targets: [hearth1:9090, hearth2:9090, hearth3:9090]
