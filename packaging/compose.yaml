# Three nodes in containers, for development: without certificates, and reachable only from this machine.
#
#   docker load --input target/dist/quorate-*.oci.tar
#   docker compose --file packaging/compose.yaml up --detach
#   docker compose --file packaging/compose.yaml exec node1 quorate cluster status
#
# `podman compose` works, too. The data stay in volumes until `down --volumes`.
name: quorate

x-node: &node
  image: quorate:0.2.0
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  stop_grace_period: 30s
  command: [serve, --insecure]

x-settings: &settings
  QUORATE_CLUSTER__JOIN: node1:2381,node2:2381,node3:2381
  QUORATE_LISTEN__CLIENT: 0.0.0.0:2281
  QUORATE_LISTEN__PEER: 0.0.0.0:2381
  QUORATE_LISTEN__HTTP: 0.0.0.0:9181
  QUORATE_LISTEN__ZOOKEEPER: 0.0.0.0:2181

services:
  node1:
    <<: *node
    environment:
      <<: *settings
      QUORATE_NODE__NAME: node1
      QUORATE_LISTEN__ADVERTISE_CLIENT: node1:2281
      QUORATE_LISTEN__ADVERTISE_PEER: node1:2381
      QUORATE_LISTEN__HTTP_NAMES: node1
    ports: ["127.0.0.1:2281:2281", "127.0.0.1:2181:2181", "127.0.0.1:9181:9181"]
    volumes: ["node1:/var/lib/quorate"]

  node2:
    <<: *node
    environment:
      <<: *settings
      QUORATE_NODE__NAME: node2
      QUORATE_LISTEN__ADVERTISE_CLIENT: node2:2281
      QUORATE_LISTEN__ADVERTISE_PEER: node2:2381
      QUORATE_LISTEN__HTTP_NAMES: node2
    ports: ["127.0.0.1:2282:2281", "127.0.0.1:2182:2181", "127.0.0.1:9182:9181"]
    volumes: ["node2:/var/lib/quorate"]

  node3:
    <<: *node
    environment:
      <<: *settings
      QUORATE_NODE__NAME: node3
      QUORATE_LISTEN__ADVERTISE_CLIENT: node3:2281
      QUORATE_LISTEN__ADVERTISE_PEER: node3:2381
      QUORATE_LISTEN__HTTP_NAMES: node3
    ports: ["127.0.0.1:2283:2281", "127.0.0.1:2183:2181", "127.0.0.1:9183:9181"]
    volumes: ["node3:/var/lib/quorate"]

  # Creates the cluster at the first start.
  init:
    image: quorate:0.2.0
    read_only: true
    command: [cluster, init, --if-new, --endpoints, "node1:2281"]
    depends_on: [node1, node2, node3]
    restart: on-failure

volumes:
  node1:
  node2:
  node3:
