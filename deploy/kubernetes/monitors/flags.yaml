# Has the Prometheus Operator scrape the pods of ../flags.yaml.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: flags # add the labels that your Prometheus selects
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: flags}
  jobLabel: app.kubernetes.io/name
  podMetricsEndpoints:
    - port: admin
