# Has the Prometheus Operator scrape the pods of ../nova.yaml.
# The Secret nova-metrics holds token and ca.crt.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: nova # add the labels that your Prometheus selects
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: nova}
  jobLabel: app.kubernetes.io/name
  podMetricsEndpoints:
    - port: metrics
      scheme: https
      authorization:
        credentials: {name: nova-metrics, key: token}
      tlsConfig:
        serverName: nova # a name in tls.crt, since Prometheus dials the pod's address
        ca:
          secret: {name: nova-metrics, key: ca.crt}
