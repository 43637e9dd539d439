image: { repository: localhost/squall, tag: latest, pullPolicy: Never }
serviceAccount: { create: true }
tls: { masterSecretName: master-tls, workerSecretName: worker-tls }

masters:
  resources: { requests: { cpu: 100m } }
  nodeSelector: &selector { pool: squall }
  tolerations: &tolerations [{ key: pool, value: squall }]

workers:
  replicas: 2
  resources: { requests: { cpu: 200m } }
  nodeSelector: *selector
  tolerations: *tolerations
  secrets: [tokens]
  env:
    - { name: SQUALL_SECRET_TOKEN, valueFrom: { secretKeyRef: { name: tokens, key: variable } } }
  volumes: [{ name: out, hostPath: { path: /out } }]
  volumeMounts: [{ name: out, mountPath: /out }]

ingest:
  ports: { stored: 8080, mounted: 8081, variable: 8082 }
  image: localhost/haproxy:latest
  dnsCacheSeconds: 5
  replicas: 1
  nodeSelector: *selector
  tolerations: *tolerations
