# A template for a program that embeds a fold, with the flags of examples/routes. docs/guides/kubernetes.md has the steps.
# It needs the ConfigMap router with SITE and NATS_URL, and the Secret router with nats.creds.
# The admin port needs no token, so the Service omits it.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: router
spec:
  replicas: 3
  serviceName: router
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: router}
  template:
    metadata:
      labels: {app.kubernetes.io/name: router}
      annotations: {kubectl.kubernetes.io/default-container: router}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 45
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # Set no fsGroupChangePolicy: after a change of runAsUser, the group needs access to every file.
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: router}
      initContainers:
        # If you have prepared fold.new, this puts it in the place of the store, before the node opens that.
        - name: replace-store
          image: registry.example.com/router:v0.1.0
          workingDir: /var/lib/router
          command:
            - sh
            - -ec
            - |
              [ -d fold.new ] || exit 0
              [ ! -e fold ] || mv fold "fold.old-$(date +%s)"
              mv fold.new fold
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/router}
      containers:
        - name: router
          image: registry.example.com/router:v0.1.0
          args:
            - serve
            - --listen=:8080
            - --admin=:8081
            - --drain=5s # until the Service has dropped the pod
            - --grace=10s
            - --join=true
            - --name=$(NODE_NAME)
            - --data=$(STORE)
            - --server=$(NATS_URL)
            - --creds=$(NATS_CREDS)
          env: # the fold command and the runbook use these too
            - {name: STORE, value: /var/lib/router/fold}
            - {name: NATS_CREDS, value: /etc/router/nats.creds}
            - name: NATS_URL
              valueFrom:
                configMapKeyRef: {name: router, key: NATS_URL}
            - name: SITE
              valueFrom:
                configMapKeyRef: {name: router, key: SITE}
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - {name: NODE_NAME, value: $(SITE)-$(POD)} # every site has a pod router-0
          ports:
            - {name: http, containerPort: 8080}
            - {name: admin, containerPort: 8081}
          startupProbe:
            httpGet: {path: /livez, port: admin}
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /livez, port: admin}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 5
            timeoutSeconds: 4
          resources:
            # Enough for a small program. Add what your own code and your Resident tables take.
            requests: {cpu: 100m, memory: 128Mi}
            limits: {memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: secrets, mountPath: /etc/router, readOnly: true}
            - {name: data, mountPath: /var/lib/router}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: secrets
          secret: {secretName: router, defaultMode: 0440}
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
---
apiVersion: v1
kind: Service
metadata:
  name: router
spec:
  selector: {app.kubernetes.io/name: router}
  ports:
    - {name: http, port: 8080, targetPort: http}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: router
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app.kubernetes.io/name: router}
