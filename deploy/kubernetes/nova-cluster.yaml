# Three nodes that keep their streams in a NATS cluster. They share no streams with the node of nova.yaml.
# The Secret nova-cluster holds auth.json, tls.crt, tls.key and nats.creds.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: nova-cluster
spec:
  replicas: 3
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels: {app.kubernetes.io/name: nova-cluster}
  template:
    metadata:
      labels: {app.kubernetes.io/name: nova-cluster}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 45
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: nova-cluster}
      containers:
        - name: nova
          image: registry.example.com/fold:v0.1.0
          args:
            - serve
            - --listen=:4225
            - --metrics=:9225
            - --auth=/etc/nova/auth.json
            - --tls-cert=/etc/nova/tls.crt
            - --tls-key=/etc/nova/tls.key
            - --log-format=json
            - --drain=30s
            - --nats=nats://nats:4222
            - --nats-wait=1h
            - --creds=/etc/nova/nats.creds
          ports:
            - {name: https, containerPort: 4225}
            - {name: metrics, containerPort: 9225}
          startupProbe:
            httpGet: {path: /livez, port: https, scheme: HTTPS}
            periodSeconds: 2
            failureThreshold: 1830 # longer than the wait for NATS, during which the port is closed
          livenessProbe:
            httpGet: {path: /livez, port: https, scheme: HTTPS}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: https, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 4
          lifecycle:
            preStop:
              sleep: {seconds: 5} # until the Service has dropped the pod
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            limits: {memory: 2Gi}
          env:
            - {name: GOMEMLIMIT, value: 1500MiB}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: secrets, mountPath: /etc/nova, readOnly: true}
      volumes:
        - name: secrets
          secret: {secretName: nova-cluster, defaultMode: 0440}
---
apiVersion: v1
kind: Service
metadata:
  name: nova-cluster
spec:
  selector: {app.kubernetes.io/name: nova-cluster}
  ports:
    - {name: https, port: 4225, targetPort: https}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: nova-cluster
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app.kubernetes.io/name: nova-cluster}
