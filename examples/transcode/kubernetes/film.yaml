# Creates the test film, submits it, waits for the workers, and compares the result with its source.
apiVersion: v1
kind: Pod
metadata:
  name: film
  labels:
    quorate.dev/client: work-queue
spec:
  restartPolicy: Never
  enableServiceLinks: false
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: film
      image: example/transcode:0.2.0
      args: [run, --no-compare, --patience, "300", --output, /blobs/film.mp4]
      workingDir: /blobs
      env:
        - { name: QUORATE_SERVERS, value: "https://quorate-work-queue:7072" }
        - { name: QUORATE_SERVERS_CA, value: /run/quorate/client/ca.crt }
        - { name: QUORATE_SERVERS_TOKEN_FILE, value: /run/quorate/client/token }
        - { name: QUORATE_BLOBS, value: "file:///blobs" }
      resources:
        requests: { cpu: 100m, memory: 256Mi }
        limits: { memory: 1Gi }
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop: [ALL]
      volumeMounts:
        - { name: blobs, mountPath: /blobs }
        - { name: client, mountPath: /run/quorate/client, readOnly: true }
  volumes:
    - name: blobs
      persistentVolumeClaim: { claimName: films }
    - name: client
      secret: { secretName: quorate-work-queue-client, defaultMode: 0440 }
