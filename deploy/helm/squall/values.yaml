image:
  repository: squall
  tag: "0.6.0-dev"
  pullPolicy: IfNotPresent
# Credentials for private registries, such as [{ name: registry }].
imagePullSecrets: []

# The account of masters and workers. By default they use the namespace's. Its API token is never mounted.
serviceAccount:
  create: false
  # An existing account or, with `create`, the new one's name, which defaults to RELEASE-squall.
  name: ""
  annotations: {}

# Read the namespace and the existing StatefulSets, to refuse values that Kubernetes would reject later or without advice.
# Turn this off if Helm's user may not read them.
checkCluster: true

masters:
  # Use an odd number. The cluster tolerates the loss of any minority.
  replicas: 3
  # To change `replicas` on a running cluster, repeat the new number here. Follow the steps in deploy/README.md.
  confirmReplicas: null
  storage: 10Gi
  storageClass: ""
  # With results, add up to `results.memory` (512MiB) for their server, and as much for each running query.
  resources:
    requests: { cpu: 250m, memory: 128Mi }
  # More host names for the dashboard, such as an Ingress's. The Service's names in cluster.local are always allowed.
  dashboardHosts: []
  # These have the same form as in a pod's spec. Variables can change any setting, such as SQUALL_LOG_LEVEL.
  env: []
  envFrom: []
  volumes: []
  volumeMounts: []
  nodeSelector: {}
  tolerations: []

workers:
  replicas: 3
  # Lets a HorizontalPodAutoscaler set the number of workers, instead of `replicas`. It needs an adapter that serves the
  # masters' metric squall_master_workers_wanted through the external metrics API.
  autoscaling:
    enabled: false
    minReplicas: 2
    maxReplicas: 10
    # Labels that select this release's series of the metric.
    metricLabels: {}
    # The time for which fewer workers must have been wanted before one is removed.
    scaleDownAfterSeconds: 600
  # Number or percentage of workers that may be evicted at once.
  maxUnavailable: 1
  # The longest wait for keyed state without checkpoints to migrate off a pod that is deleted. The default is 120.
  drainTimeoutSeconds: null
  # Maximum number of slots per worker. By default it follows the container's memory limit.
  slots: null
  # User that slots run as, so that they cannot read the worker's key. Requires workers to run as root with a few
  # capabilities. Under the Pod Security level `restricted`, leave this empty to run slots as the worker's user.
  slotsRunAs: squall-slots
  storage: 20Gi
  storageClass: ""
  resources:
    requests: { cpu: "1", memory: 1Gi }
  # An IAM role for every pipeline that sets `instance_credentials`, such as arn:aws:iam::111122223333:role/streams.
  # The role must trust the service account.
  awsRoleArn: ""
  # Names of Secrets to mount. A pipeline reads a key with { file = "/etc/squall/secrets/NAME/KEY" }.
  secrets: []
  # These have the same form as in a pod's spec. A pipeline can read variables named SQUALL_SECRET_*.
  env: []
  envFrom: []
  volumes: []
  volumeMounts: []
  nodeSelector: {}
  tolerations: []

# The Service RELEASE-squall-ingest, a stable address for `http` sources. HAProxy pods behind it forward each port to
# the worker that listens on it.
ingest:
  # A name and a port for each source, such as { readings: 8080 }. Without ports, nothing is created.
  ports: {}
  serviceType: ClusterIP
  serviceAnnotations: {}
  # The cluster's DNS domain. HAProxy resolves only full names.
  clusterDomain: cluster.local
  # The time for which the cluster's DNS caches answers. A restarted worker is not ready until the proxies can find it.
  dnsCacheSeconds: 30
  image: docker.io/library/haproxy:3.0
  replicas: 2
  resources:
    requests: { cpu: 50m, memory: 64Mi }
  nodeSelector: {}
  tolerations: []

# Turns off TLS and tokens. Anyone who can reach a pod then has full access to the cluster.
insecure: false

# By default, the chart makes a CA, a certificate for each pod and an admin token. To use your own certificates, name
# Secrets containing ca.crt, and POD.crt and POD.key for each pod, such as RELEASE-squall-master-0.crt. Create them with
# `squall certs issue`, passing the pod's headless service name as --host. Daemons reload a secret that changes.
tls:
  # One secret per role. Never put ca.key or the other role's keys in them.
  masterSecretName: ""
  workerSecretName: ""
  # Alternatively, one secret for both. Each role's pods then mount a list of their own files, which depends on
  # `replicas`: scale with Helm, and expect that role's pods to restart.
  secretName: ""
