# Has the Prometheus Operator scrape the pods of ../router.yaml.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: router # add the labels that your Prometheus selects
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: router}
  jobLabel: app.kubernetes.io/name
  podMetricsEndpoints:
    - port: admin
