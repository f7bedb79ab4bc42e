# Has the Prometheus Operator scrape the pods of ../nova-cluster.yaml.
# The Secret nova-cluster-metrics holds token and ca.crt.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: nova-cluster # add the labels that your Prometheus selects
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: nova-cluster}
  jobLabel: app.kubernetes.io/name
  podMetricsEndpoints:
    - port: metrics
      scheme: https
      authorization:
        credentials: {name: nova-cluster-metrics, key: token}
      tlsConfig:
        serverName: nova-cluster # a name in tls.crt, since Prometheus dials the pod's address
        ca:
          secret: {name: nova-cluster-metrics, key: ca.crt}
