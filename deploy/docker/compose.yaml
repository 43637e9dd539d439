# Three masters and three workers on one machine, with TLS and tokens.
# docker compose -f deploy/docker/compose.yaml up --build
# docker compose -f deploy/docker/compose.yaml exec master-1 squall status
# The dashboard is at https://127.0.0.1:7401. Sign in with the token that this prints:
# docker compose -f deploy/docker/compose.yaml exec master-1 cat /var/lib/squall/admin.token

x-squall: &squall
  image: squall
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 30s
  ulimits:
    nofile: 65536

x-master: &master
  <<: *squall
  command: ["master", "--config", "/etc/squall/master.toml"]
  depends_on:
    credentials: { condition: service_completed_successfully }

# Slots run user code as a separate user that cannot read the worker's files. The worker runs as root, with only the
# capabilities needed to manage that user's processes.
x-worker: &worker
  <<: *squall
  user: "0:0"
  cap_drop: [ALL]
  cap_add: [CHOWN, DAC_OVERRIDE, FOWNER, KILL, SETGID, SETUID]
  security_opt: ["no-new-privileges:true"]
  command: ["worker", "--config", "/etc/squall/worker.toml"]
  # Keep this 30 s above the worker's drain_timeout.
  stop_grace_period: 150s
  # Workers must stop first. Otherwise they would wait for a master to migrate their state.
  depends_on: [master-1, master-2, master-3]

services:
  # Runs before the masters, and exits. No other container gets the CA's key.
  credentials:
    <<: *squall
    restart: "no"
    user: "0:0"
    network_mode: none
    working_dir: /credentials
    entrypoint: ["sh", "/etc/squall/credentials.sh", "/var/lib/squall"]
    volumes:
      - ./credentials.sh:/etc/squall/credentials.sh:ro
      - authority:/credentials/authority
      - master-tls:/credentials/master-tls
      - worker-tls:/credentials/worker-tls
      - master-1:/var/lib/squall
  master-1:
    <<: *master
    # Only this service builds the image, because Docker can refuse concurrent builds of one tag.
    build:
      context: ../..
      dockerfile: deploy/docker/Dockerfile
    environment:
      SQUALL_NAME: master-1
      SQUALL_ADVERTISE: "master-1:7400"
      SQUALL_TLS_CERT: /etc/squall/tls/master-1.crt
      SQUALL_TLS_KEY: /etc/squall/tls/master-1.key
      # These are for `docker compose exec master-1 squall`.
      SQUALL_CONNECT: "master-1:7400"
      SQUALL_CA: /etc/squall/tls/ca.crt
      SQUALL_CERT: /etc/squall/tls/master-1.crt
      SQUALL_KEY: /etc/squall/tls/master-1.key
    volumes: ["./master.toml:/etc/squall/master.toml:ro", "master-tls:/etc/squall/tls:ro", "master-1:/var/lib/squall"]
    ports: ["127.0.0.1:7400:7400", "127.0.0.1:7401:7401", "127.0.0.1:7432:7432"]
  master-2:
    <<: *master
    environment:
      SQUALL_NAME: master-2
      SQUALL_ADVERTISE: "master-2:7400"
      SQUALL_TLS_CERT: /etc/squall/tls/master-2.crt
      SQUALL_TLS_KEY: /etc/squall/tls/master-2.key
    volumes: ["./master.toml:/etc/squall/master.toml:ro", "master-tls:/etc/squall/tls:ro", "master-2:/var/lib/squall"]
  master-3:
    <<: *master
    environment:
      SQUALL_NAME: master-3
      SQUALL_ADVERTISE: "master-3:7400"
      SQUALL_TLS_CERT: /etc/squall/tls/master-3.crt
      SQUALL_TLS_KEY: /etc/squall/tls/master-3.key
    volumes: ["./master.toml:/etc/squall/master.toml:ro", "master-tls:/etc/squall/tls:ro", "master-3:/var/lib/squall"]
  worker-1:
    <<: *worker
    environment:
      SQUALL_SLOTS_RUN_AS: squall-slots
      SQUALL_NAME: worker-1
      SQUALL_ADVERTISE: "worker-1:7500"
      SQUALL_TLS_CERT: /etc/squall/tls/worker-1.crt
      SQUALL_TLS_KEY: /etc/squall/tls/worker-1.key
    volumes: ["./worker.toml:/etc/squall/worker.toml:ro", "worker-tls:/etc/squall/tls:ro", "worker-1:/var/lib/squall"]
  worker-2:
    <<: *worker
    environment:
      SQUALL_SLOTS_RUN_AS: squall-slots
      SQUALL_NAME: worker-2
      SQUALL_ADVERTISE: "worker-2:7500"
      SQUALL_TLS_CERT: /etc/squall/tls/worker-2.crt
      SQUALL_TLS_KEY: /etc/squall/tls/worker-2.key
    volumes: ["./worker.toml:/etc/squall/worker.toml:ro", "worker-tls:/etc/squall/tls:ro", "worker-2:/var/lib/squall"]
  worker-3:
    <<: *worker
    environment:
      SQUALL_SLOTS_RUN_AS: squall-slots
      SQUALL_NAME: worker-3
      SQUALL_ADVERTISE: "worker-3:7500"
      SQUALL_TLS_CERT: /etc/squall/tls/worker-3.crt
      SQUALL_TLS_KEY: /etc/squall/tls/worker-3.key
    volumes: ["./worker.toml:/etc/squall/worker.toml:ro", "worker-tls:/etc/squall/tls:ro", "worker-3:/var/lib/squall"]

volumes:
  authority:
  master-tls:
  worker-tls:
  master-1:
  master-2:
  master-3:
  worker-1:
  worker-2:
  worker-3:
