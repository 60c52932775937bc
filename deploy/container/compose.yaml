# A trial cluster of three members on one host. For the commands, see docs/getting-started/containers.md.
name: raftmft

x-environment: &environment
  RAFTMFT_PEERS: members
  RAFTMFT_CLUSTER_NAME: files
  RAFTMFT_CLUSTER_RECORD: /record/${COMPOSE_PROJECT_NAME}
  RAFTMFT_MAINTENANCE: ${RAFTMFT_MAINTENANCE:-false}
  # A published port cannot reach the container's loopback address. The host publishes it only on its own.
  RAFTMFT_SET_ADMIN_LISTEN: 0.0.0.0
  RAFTMFT_SET_HTTPS_PORT: "8443"
  RAFTMFT_SET_FTP_PORT: "2121"
  RAFTMFT_SET_FTP_ADVERTISE: 127.0.0.1
  RAFTMFT_JOIN_SECRET: ${RAFTMFT_JOIN_SECRET:?set it in the file .env, see docs/getting-started/containers.md}

x-container: &container
  image: ${RAFTMFT_IMAGE:-localhost/raftmft}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-member: &member
  <<: *container
  pull_policy: never  # the service `record` builds or pulls the image, once for all
  depends_on: {record: {condition: service_completed_successfully}}
  tmpfs: [/tmp]
  restart: unless-stopped
  stop_grace_period: 60s
  networks: {default: {aliases: [members]}}

services:
  files-0:
    <<: *member
    hostname: files-0
    environment:
      <<: *environment
      RAFTMFT_SET_ADVERTISE: files-0
      RAFTMFT_SET_ADMIN_URL: https://127.0.0.1:7480
      RAFTMFT_SET_FTP_PASSIVE_PORTS: 61000-61019
    ports:
      - "127.0.0.1:2220:2222"
      - "127.0.0.1:7480:7480"
      - "127.0.0.1:8441:8443"
      - "127.0.0.1:2120:2121"
      - "127.0.0.1:61000-61019:61000-61019"
    volumes: ["files-0:/data", "./record:/record:z"]
  files-1:
    <<: *member
    hostname: files-1
    environment:
      <<: *environment
      RAFTMFT_SET_ADVERTISE: files-1
      RAFTMFT_SET_ADMIN_URL: https://127.0.0.1:7481
      RAFTMFT_SET_FTP_PASSIVE_PORTS: 61020-61039
    ports:
      - "127.0.0.1:2221:2222"
      - "127.0.0.1:7481:7480"
      - "127.0.0.1:8442:8443"
      - "127.0.0.1:2121:2121"
      - "127.0.0.1:61020-61039:61020-61039"
    volumes: ["files-1:/data", "./record:/record:z"]
  files-2:
    <<: *member
    hostname: files-2
    environment:
      <<: *environment
      RAFTMFT_SET_ADVERTISE: files-2
      RAFTMFT_SET_ADMIN_URL: https://127.0.0.1:7482
      RAFTMFT_SET_FTP_PASSIVE_PORTS: 61040-61059
    ports:
      - "127.0.0.1:2222:2222"
      - "127.0.0.1:7482:7480"
      - "127.0.0.1:8443:8443"
      - "127.0.0.1:2122:2121"
      - "127.0.0.1:61040-61059:61040-61059"
    volumes: ["files-2:/data", "./record:/record:z"]
  # ./record outlives the volumes, so that the members notice when all are lost. This makes it writable for them.
  record:
    <<: *container
    build: {context: ../.., dockerfile: deploy/container/Containerfile}
    entrypoint: [chown, "10022:10022", /record]
    user: "0:0"
    network_mode: none
    cap_add: [CHOWN]
    volumes: ["./record:/record:z"]

volumes: {files-0: {}, files-1: {}, files-2: {}}
