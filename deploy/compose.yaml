# A name server, a group of three nodes, and a proxy. docs/docker.md walks through it.
#   docker compose up --wait
#   docker compose exec n0 mqadmin leader
#   docker compose kill n0
# Applications use 127.0.0.1:9876 as their namesrvAddr on this machine, and namesrv:9876 in a container on this network.
# RocketMQ 5 clients use the endpoint 127.0.0.1:8081 on this machine, and proxy:8081 in a container.
name: trireme

x-service: &service
  image: ${TRIREME_IMAGE:-trireme:0.3.0}
  pull_policy: never
  environment:
    NAMESRV_ADDR: namesrv:9876
  restart: unless-stopped
  stop_grace_period: 90s
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges:true]

# The variables without a value come from your shell or from .env, if they are set.
x-s3-environment: &s3-environment
  NAMESRV_ADDR: namesrv:9876
  AWS_ACCESS_KEY_ID:
  AWS_SECRET_ACCESS_KEY:
  AWS_SESSION_TOKEN:
  AWS_REGION:
  AWS_ENDPOINT_URL:
  AWS_ADDRESSING_STYLE:

x-healthcheck: &healthcheck
  interval: 3s
  timeout: 10s
  # Recovery after a crash can take minutes on a large store.
  start_period: 10m

x-node: &node
  <<: *service
  environment:
    <<: *s3-environment
    # For `mqadmin` in the container.
    TRIREME_REGISTER_SECRET_FILE: /run/trireme/register-secret
  # The properties that all nodes share. Each node's `command` adds its own.
  entrypoint:
    - trireme
    - broker
    - --set=brokerClusterName=DefaultCluster
    - --set=brokerName=broker-a
    - --set=enableDLegerCommitLog=true
    - --set=dLegerPeers=n0-n0:20911;n1-n1:20911;n2-n2:20911
    - --set=groupAddress=proxy:10911
    - --set=httpNames=n0;n1;n2
    # This project's network, and the address from which Docker Desktop forwards published ports.
    - &clients --set=clientNetworks=subnet;192.168.65.1
    - --set=peerSecretFile=/run/trireme/peer-secret
    - --set=registerSecretFile=/run/trireme/register-secret
    - --set=drainOnStop=true
    - --set=storePathRootDir=/var/lib/trireme/store
    # 128 MiB. A store keeps the segment size of its first start.
    - --set=mappedFileSizeCommitLog=134217728
  depends_on:
    namesrv: {condition: service_started}
    secrets: &completed {condition: service_completed_successfully}
  healthcheck:
    <<: *healthcheck
    test: [CMD, trireme, ready]

x-backup: &backup
  <<: *service
  environment:
    <<: *s3-environment
    ROCKETMQ_HOME: /etc/trireme
    TRIREME_BACKUP_KEY_FILE:
    TRIREME_BACKUP_UNENCRYPTED:
  volumes:
    - ${TRIREME_BACKUP:-backup}:/var/lib/trireme
    - ${TRIREME_SECRETS:-./secrets}:/etc/trireme/conf:ro

services:
  # Creates the secrets between the servers, unless they exist, and exits.
  secrets:
    <<: *service
    # Builds the image for all services, unless it exists.
    build: ..
    restart: "no"
    command: [secret, peer-secret, register-secret]
    volumes: [secrets:/var/lib/trireme]

  namesrv:
    <<: *service
    command: [namesrv, *clients, --set=httpNames=namesrv, --set=registerSecretFile=/run/trireme/register-secret]
    volumes: [namesrv:/var/lib/trireme, &secrets secrets:/run/trireme:ro]
    depends_on: {secrets: *completed}
    healthcheck:
      <<: *healthcheck
      test: [CMD, trireme, ready, --port=9879]

  n0:
    <<: *node
    command: [--set=dLegerSelfId=n0, --set=brokerIP1=n0]
    volumes: [n0:/var/lib/trireme, *secrets]
    ports: ["127.0.0.1:10913:10913"]

  n1:
    <<: *node
    command: [--set=dLegerSelfId=n1, --set=brokerIP1=n1]
    volumes: [n1:/var/lib/trireme, *secrets]
    ports: ["127.0.0.1:10923:10913"]

  n2:
    <<: *node
    command: [--set=dLegerSelfId=n2, --set=brokerIP1=n2]
    volumes: [n2:/var/lib/trireme, *secrets]
    ports: ["127.0.0.1:10933:10913"]

  proxy:
    <<: *service
    command:
      - proxy
      - --bind=0.0.0.0
      - --group=broker-a=10911
      - --grpc=broker-a=8081
      - --advertise=${TRIREME_ADVERTISE:-127.0.0.1}
      - --set=httpNames=proxy
      # Opening the ports without saying to whom is an error.
      - --set=clientNetworks=subnet;192.168.65.1;${TRIREME_CLIENTS:-${TRIREME_BIND:+set-TRIREME_CLIENTS-to-the-networks-of-your-applications}}
    ports:
      - "${TRIREME_BIND:-127.0.0.1}:9876:9876"
      - "${TRIREME_BIND:-127.0.0.1}:10909:10909"
      - "${TRIREME_BIND:-127.0.0.1}:10911:10911"
      - "${TRIREME_BIND:-127.0.0.1}:${TRIREME_GRPC_PORT:-8081}:8081"
    depends_on: [namesrv]
    healthcheck:
      <<: *healthcheck
      test: [CMD, trireme, ready, --port=9878]

  # Runs only on request: docker compose run --rm backup
  backup:
    <<: *backup
    profiles: [backup]
    restart: "no"
    # A group without users serves backups only to its own machines.
    network_mode: service:n0
    command: [backup, to, "${TRIREME_BACKUP_URL:-broker-a}", --keep=14d, -a, "127.0.0.1:10913"]

  # Needs a super user. Start it with: docker compose up --detach continuous-backup
  continuous-backup:
    <<: *backup
    profiles: [continuous-backup]
    command: [backup, to, "${TRIREME_BACKUP_URL:-broker-a}", --follow, --keep=14d]

volumes:
  backup:
  namesrv:
  n0:
  n1:
  n2:
  secrets:
