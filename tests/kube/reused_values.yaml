# docs/kubernetes.md and docs/kubernetes-clusters.md explain these values.

global:
  # The default of image.registry.
  imageRegistry: ""
  # In addition to image.pullSecrets.
  imagePullSecrets: []
  compatibility:
    openshift:
      # Leaves the user and the groups of pods to the cluster. auto: on OpenShift. force: always. disabled: never.
      adaptSecurityContext: auto

image:
  # A registry or a path that precedes quorate/…, such as registry.example/mirror.
  registry: ""
  # The tag of all images of Quorate. The default is the version of the chart.
  tag: ""
  # The image of hooks and init containers, and its digest, such as sha256:….
  repository: quorate/quorate
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# For all objects and their pods.
commonLabels: {}
commonAnnotations: {}

# For all pods. The values with these names in hooks, in a pattern or in a worker add to them.
podLabels: {}
podAnnotations: {}

# For all pods and containers. Each field replaces the chart's, and null omits it. The chart's fields pass Pod Security
# "restricted", with 65532 as runAsUser, runAsGroup and fsGroup, and a read-only root file system.
podSecurityContext: {}
containerSecurityContext: {}

# The pods that run to completion: the hooks, the renewal of certificates and the test.
hooks:
  podLabels: {}
  podAnnotations: {}

# "::" for IPv6 and IPv4, or 0.0.0.0. The default is "::", except where the program may be older than 0.1.2: with hasQuorate,
# and with a tag that is an older version or no version.
listenAddress: ""

tls:
  # generated: Jobs of this chart create and renew the certificates. cert-manager: issuerRef does. existing: you do.
  source: generated
  # The validity of a certificate. It is renewed when a third is left.
  days: 365
  # More host names of the APIs, such as that of a load balancer.
  hosts: []
  # For cert-manager, such as {name: quorate, kind: Issuer}. The issuer must provide ca.crt.
  issuerRef: {}
  # For cert-manager: a ConfigMap or Secret with the authorities that all pods trust instead of ca.crt of the issuer.
  caBundle:
    kind: ConfigMap
    name: ""
    key: ca.crt

clusterDomain: cluster.local

# Refuses `helm upgrade` unless all voters are healthy. A queue on PostgreSQL has no voters, and is not checked.
checkBeforeUpgrade: true

# The store for the files of jobs: a bucket, or the claim of a volume that supports ReadWriteMany.
blobs:
  url: ""
  existingClaim: ""

# A Secret with the variables for buckets, such as AWS_ACCESS_KEY_ID. Replicas and workers receive them.
bucketSecret: ""

networkPolicy:
  enabled: true
  # Replicas and roots can reach DNS, each other, their leaves, and these destinations.
  egress:
    - ports:
        # The API of Kubernetes, and buckets.
        - { protocol: TCP, port: 443 }
        - { protocol: TCP, port: 6443 }
        - { protocol: TCP, port: 8443 }
        - { protocol: TCP, port: 16443 }
        # A collector of traces.
        - { protocol: TCP, port: 4317 }
        - { protocol: TCP, port: 4318 }
  hooks:
    # These pods can reach DNS, the replicas and these destinations, which must include the API of Kubernetes. {} allows all.
    egress: [{}]
  workers:
    # With true, workers can reach only DNS, the queue, networkPolicy.egress and these destinations.
    enabled: false
    egress: []

workQueue:
  enabled: true
  # A repository, which may end with :TAG or @sha256:….
  image: quorate/work-queue
  # 3 or 5. With PostgreSQL, 1 or more.
  replicas: 3
  # With url or urlSecret, the log is in PostgreSQL, and the pods are a Deployment without persistent volumes.
  # changeMembersAutomatically, raftTimeoutMs, storage and restore then cannot be set.
  postgres:
    # Such as postgres://app@db.example/app, without the password.
    url: ""
    # Instead of url: a Secret whose key `uri` has the URL, which may contain the password.
    urlSecret: ""
    # A Secret whose key `password` has the password.
    passwordSecret: ""
    # A Secret whose key `ca.crt` has the authority of the database. This adds sslrootcert to the URL, and sslmode=verify-full
    # unless url has another mode. The URL in urlSecret must then have no parameters.
    caSecret: ""
  # The leader adds, removes and replaces members, so that they are the pods.
  changeMembersAutomatically: true
  # After one to two times this silence of the Raft leader, another one is elected.
  raftTimeoutMs: 1000
  # A pod waits almost this long before it stops while the majority depends on it.
  terminationGracePeriodSeconds: 90
  # Change the request and the limit of memory together.
  resources:
    requests: { cpu: 250m, memory: 1Gi }
    limits: { memory: 1Gi }
  # A later change needs the steps of "Larger volumes" in docs/kubernetes.md.
  storage:
    size: 10Gi
    className: ""
  backup:
    # Such as s3://bucket/queue/.
    url: ""
    everyMs: 3600000
    keep: 24
  restore:
    # A backup, or a folder for its newest one. It is restored once, into empty volumes.
    from: ""
  # With false, replicas may share a host, and then fail together. With PostgreSQL, they always may.
  separateHosts: true
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podLabels: {}
  podAnnotations: {}
  serviceAccountAnnotations: {}
  # More variables, as in a container.
  env: []
  extraVolumes: []
  extraVolumeMounts: []
  # The text of a roles file, as with --set-file. The token of the chart may still do everything.
  roles: ""

# Elections on Leases, which need no servers. Each of your service accounts in this namespace gets a Role for the named elections.
#   my-account: [planner]
leases: {}

# The keys are those of workQueue, except postgres.
leaderElection:
  enabled: false
  # Unlike quorate/leader-election, this image has the commands for operators, and can write backups to a bucket.
  image: quorate/quorate
  replicas: 3
  changeMembersAutomatically: true
  # Sessions must outlast an election of the Raft leader.
  raftTimeoutMs: 500
  terminationGracePeriodSeconds: 90
  resources:
    requests: { cpu: 100m, memory: 64Mi }
    limits: { memory: 256Mi }
  storage:
    size: 2Gi
    className: ""
  backup:
    url: ""
    everyMs: 3600000
    keep: 24
  restore:
    from: ""
  separateHosts: true
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podLabels: {}
  podAnnotations: {}
  serviceAccountAnnotations: {}
  env: []
  extraVolumes: []
  extraVolumeMounts: []
  roles: ""

scatterGather:
  enabled: false
  image: quorate/scatter-gather
  # null leaves the number to an autoscaler.
  replicas: 2
  # The definitions by their names, as in a file of fan-outs.
  fanouts: {}
  # A Secret whose key `token` the roots send to the leaves.
  leafTokenSecret: ""
  resources:
    requests: { cpu: 250m, memory: 64Mi }
    limits: { memory: 512Mi }
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podLabels: {}
  podAnnotations: {}
  env: []
  extraVolumes: []
  extraVolumeMounts: []
  roles: ""

# Each entry needs name, image and command. It can override each key of workerDefaults.
#   - name: thumbnails
#     image: registry.example/thumbnails:1.2.3
#     command: [/app/thumbnail]
workers: []

# Workers for each stage of a pipeline, as in docs/kubernetes-pipelines.md.
#   films:
#     file: …                 # the text, as with --set-file pipelines.films.file=films.toml
#     scripts:                # the texts of scripts by their paths, relative to the file
#       bin/encode.sh: …
#     stages:                 # image, and the keys of workerDefaults except queue and hasQuorate
#       encode: { replicas: 4, slots: 2 }
pipelines: {}

workerDefaults:
  # With false, the chart creates nothing for this worker or stage.
  enabled: true
  # The default is the name of the entry.
  queue: ""
  # The jobs that one pod runs at the same time.
  slots: 1
  # More arguments of `quorate work`.
  args: []
  # With true, the image has the program /quorate. Otherwise, an init container adds it.
  hasQuorate: false
  # For the image of the worker. The default is that of Kubernetes.
  imagePullPolicy: ""
  replicas: 1
  autoscaling:
    # none: `replicas` pods. cpu: by the usage of the processors. keda: by the waiting jobs, with KEDA 2.18 or later.
    by: none
    min: 1
    max: 20
    cpuPercent: 70
  # Running jobs get almost this long to finish when a pod stops.
  terminationGracePeriodSeconds: 60
  # The resources of an entry replace all of these. They do not apply to the stages of pipelines.
  resources:
    requests: { cpu: 500m, memory: 128Mi, ephemeral-storage: 1Gi }
    limits: { memory: 512Mi, ephemeral-storage: 4Gi }
  # Another user than this one replaces that of the podSecurityContext for all pods.
  runAsUser: 65532
  podSecurityContext: {}
  containerSecurityContext: {}
  serviceAccountName: ""
  affinity: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podLabels: {}
  podAnnotations: {}
  # The command receives these variables, except QUORATE_…. Name others in args, as in [--env, LD_LIBRARY_PATH].
  env: []
  envFrom: []
  volumes: []
  volumeMounts: []
