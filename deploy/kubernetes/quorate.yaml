# Three members, each with a disk of its own: kubectl apply -f deploy/kubernetes/quorate.yaml
# Clients connect to http://quorate:2379. With QUORATE_REDIS, Redis clients connect to quorate:6379, and cluster clients to quorate:6380.
# With QUORATE_KAFKA, Kafka clients begin at quorate:9092, and are sent to quorate-0.quorate-peers:9092 and so on.
# With QUORATE_CONSUL, Consul clients connect to quorate:2379. With QUORATE_LISTEN_DNS too, resolvers ask quorate:8600.
apiVersion: v1
kind: Service
metadata:
  name: quorate
  labels: {app.kubernetes.io/name: quorate}
spec:
  selector: {app.kubernetes.io/name: quorate}
  ports:
    - {name: client, port: 2379}
    - {name: redis, port: 6379}
    - {name: redis-cluster, port: 6380}
    - {name: kafka, port: 9092}
    - {name: dns, port: 8600, protocol: UDP}
    - {name: dns-tcp, port: 8600}
---
# Gives each member a DNS name, also before it is ready: members need each other to start.
apiVersion: v1
kind: Service
metadata:
  name: quorate-peers
  labels: {app.kubernetes.io/name: quorate}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: quorate}
  ports:
    - {name: peer, port: 2380}
    - {name: metrics, port: 2381}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: quorate}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
  labels: {app.kubernetes.io/name: quorate}
spec:
  serviceName: quorate-peers
  replicas: 3
  # A new cluster starts only when all members run, so they must start at the same time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: quorate}
  template:
    metadata:
      labels: {app.kubernetes.io/name: quorate}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "2381"}
    spec:
      # Otherwise Kubernetes sets variables for each Service, and those of this one begin with QUORATE_, as settings do.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: quorate}
      containers:
        - name: quorate
          image: quorate
          command: [quorate, serve]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          env:
            - name: QUORATE_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            # A subdirectory, since the root of a disk may contain other files.
            - {name: QUORATE_DATA_DIR, value: /var/lib/quorate/data}
            - {name: QUORATE_LISTEN_CLIENT_URLS, value: "http://0.0.0.0:2379"}
            - {name: QUORATE_ADVERTISE_CLIENT_URLS, value: "http://$(QUORATE_NAME).quorate-peers:2379"}
            - {name: QUORATE_LISTEN_PEER_URLS, value: "http://0.0.0.0:2380"}
            - {name: QUORATE_LISTEN_METRICS_URLS, value: "http://0.0.0.0:2381"}
            - {name: QUORATE_REDIS, value: "false"}
            - {name: QUORATE_KAFKA, value: "false"}
            - {name: QUORATE_CONSUL, value: "false"}
            # - {name: QUORATE_LISTEN_DNS, value: "0.0.0.0:8600"}
            # The network of the pods, for HTTP and TCP checks.
            # - {name: QUORATE_PROBE_NETWORKS, value: 10.244.0.0/16}
            - {name: QUORATE_INITIAL_CLUSTER_TOKEN, value: quorate}
            - {name: QUORATE_INITIAL_CLUSTER_STATE, value: new}
            - name: QUORATE_INITIAL_CLUSTER
              value: >-
                quorate-0=http://quorate-0.quorate-peers:2380,quorate-1=http://quorate-1.quorate-peers:2380,quorate-2=http://quorate-2.quorate-peers:2380
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
            - {name: redis, containerPort: 6379}
            - {name: redis-cluster, containerPort: 6380}
            - {name: kafka, containerPort: 9092}
            - {name: dns, containerPort: 8600, protocol: UDP}
            - {name: dns-tcp, containerPort: 8600}
          # It needs a majority. For clients of eventual keys, see the load balancer in ../README.md.
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            failureThreshold: 6
          resources:
            requests: {cpu: 500m, memory: 512Mi}
            # The node takes three quarters of this limit as its budget, unless --memory sets another.
            limits: {memory: 4Gi}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quorate}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}
