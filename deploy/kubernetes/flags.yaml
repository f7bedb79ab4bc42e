# Runs examples/flags, which uses fold.InMemory and so needs no volume. docs/guides/stateless.md has the steps.
# It needs the ConfigMap flags with NATS_URL, and the Secret flags with nats.creds.
# The admin port needs no token, so the Service omits it.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: flags
spec:
  replicas: 3
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 25%} # an old pod ends only once a new one is ready
  selector:
    matchLabels: {app.kubernetes.io/name: flags}
  template:
    metadata:
      labels: {app.kubernetes.io/name: flags}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 45
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532 # to read the Secret
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: flags}
      containers:
        - name: flags
          image: registry.example.com/flags:v0.1.0
          args:
            - --listen=:8080
            - --admin=:8081
          env:
            - {name: GOMEMLIMIT, value: 96MiB} # three quarters of the memory limit
            - {name: NATS_CREDS, value: /etc/flags/nats.creds}
            - name: NATS_URL
              valueFrom:
                configMapKeyRef: {name: flags, key: NATS_URL}
          ports:
            - {name: http, containerPort: 8080}
            - {name: admin, containerPort: 8081}
          startupProbe:
            httpGet: {path: /livez, port: admin}
            periodSeconds: 1
            failureThreshold: 3600 # the port is closed while the pod waits for NATS, and a restart would not help
          livenessProbe:
            httpGet: {path: /livez, port: admin}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 5
            timeoutSeconds: 4
          lifecycle:
            preStop:
              sleep: {seconds: 5} # until the Service has dropped the pod
          resources:
            # Enough for a small program with some thousand rows. docs/reference/stores.md has the cost of more.
            requests: {cpu: 50m, memory: 128Mi}
            limits: {memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: secrets, mountPath: /etc/flags, readOnly: true}
      volumes:
        - name: secrets
          secret: {secretName: flags, defaultMode: 0440}
---
apiVersion: v1
kind: Service
metadata:
  name: flags
spec:
  selector: {app.kubernetes.io/name: flags}
  ports:
    - {name: http, port: 8080, targetPort: http}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: flags
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app.kubernetes.io/name: flags}
