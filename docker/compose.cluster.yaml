# A three-node Hearth cluster with PostgreSQL, HAProxy and coturn on one machine.
#
# Create .env in this directory, then run `docker compose --file compose.cluster.yaml up --detach`:
#
#     HEARTH_DOMAIN=example.org
#     HEARTH_FIRST_ADMIN__PASSWORD=…          (for admin@example.org)
#     HEARTH_SECRET_KEY=…                     (from `openssl rand -hex 32`)
#     POSTGRES_PASSWORD=…                     (from `openssl rand -hex 16`)
#
# Open https://localhost:9091/cluster and enable clustering. See "Run Hearth in Docker or Podman" in the manual.

name: hearth-cluster

x-hearth: &hearth
  image: ${IMAGE:-localhost/hearth:0.2.0-dev}
  env_file: .env
  environment: &environment
    HEARTH_DOMAIN: ${HEARTH_DOMAIN:?set it to your XMPP domain in .env}
    HEARTH_SECRET_KEY: ${HEARTH_SECRET_KEY:?set it to the output of openssl rand -hex 32 in .env}
    # TLS is disabled because the connection never leaves this machine.
    HEARTH_DATABASE__URL: postgres://hearth:${POSTGRES_PASSWORD}@postgres/hearth?sslmode=disable
    HEARTH_PROPERTIES__HTTP__PUBLIC_URL: ${HEARTH_PROPERTIES__HTTP__PUBLIC_URL:-https://${HEARTH_DOMAIN}}
    # HAProxy's IP address. It passes on each client's IP address with the PROXY protocol.
    HEARTH_PROPERTIES__PROXY_PROTOCOL__BALANCERS: ${NETWORK:-172.29.52}.2
  # Ensures that PostgreSQL stops after the nodes. At startup, they wait for the database anyway.
  depends_on: [postgres]
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  restart: unless-stopped
  # A node drains its clients to its peers on shutdown, which takes up to 43 s.
  stop_grace_period: 45s

services:
  # Each node publishes the cluster-wide admin console on loopback, and a SOCKS5 file transfer proxy (XEP-0065). The
  # proxy ports bypass HAProxy because both ends of a transfer must connect to the same node.
  hearth1:
    <<: *hearth
    build:
      context: ..
      dockerfile: docker/Dockerfile
    hostname: hearth1
    environment:
      <<: *environment
      HEARTH_PROXY65__LISTEN: 0.0.0.0:7777,[::]:7777
    ports: ["127.0.0.1:9091:9091", "7777:7777"]
    volumes: ["hearth1:/var/lib/hearth", "coturn:/etc/coturn"]

  hearth2:
    <<: *hearth
    hostname: hearth2
    environment:
      <<: *environment
      HEARTH_PROXY65__LISTEN: 0.0.0.0:7778,[::]:7778
    ports: ["127.0.0.1:9092:9091", "7778:7778"]
    volumes: ["hearth2:/var/lib/hearth", "coturn:/etc/coturn"]

  hearth3:
    <<: *hearth
    hostname: hearth3
    environment:
      <<: *environment
      HEARTH_PROXY65__LISTEN: 0.0.0.0:7779,[::]:7779
    ports: ["127.0.0.1:9093:9091", "7779:7779"]
    volumes: ["hearth3:/var/lib/hearth", "coturn:/etc/coturn"]

  postgres:
    image: docker.io/library/postgres:17
    environment:
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:?set it to the output of openssl rand -hex 16 in .env}
    volumes:
      - postgres:/var/lib/postgresql/data
      - ./postgres-init.sql:/docker-entrypoint-initdb.d/hearth.sql:ro,z
    shm_size: 256m
    restart: unless-stopped

  haproxy:
    image: docker.io/library/haproxy:3.2
    # Start after the nodes so that their hostnames resolve.
    depends_on: [hearth1, hearth2, hearth3]
    ports:
      - "5222:5222" # clients, STARTTLS
      - "5223:5223" # clients, direct TLS
      - "5269:5269" # federation
      - "443:443" # web client, uploads, invitations
      - "80:80" # ACME HTTP-01 challenges
    volumes: ["./haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro,z"]
    networks:
      default:
        ipv4_address: ${NETWORK:-172.29.52}.2
    sysctls:
      # Lets HAProxy bind ports 80 and 443 without root.
      net.ipv4.ip_unprivileged_port_start: 0
    read_only: true
    cap_drop: [ALL]
    security_opt: [no-new-privileges]
    restart: unless-stopped
    # The image's default signal is a soft stop, which waits for every client to disconnect.
    stop_signal: SIGTERM

  # STUN/TURN server for calls. Idle until you run `docker compose exec hearth1 hearth calls setup`.
  coturn:
    image: docker.io/coturn/coturn:4.17.0
    # coturn needs real client IP addresses and hundreds of UDP ports.
    network_mode: host
    # Same UID as the Hearth container, which initializes the shared volume.
    user: "65532:65532"
    depends_on: [hearth1]
    volumes: ["coturn:/etc/coturn"]
    tmpfs: ["/var/lib/coturn:mode=1777"]
    # Writes the machine's IP addresses for Hearth to read. Exits on a configuration change to trigger a restart.
    entrypoint:
      - bash
      - -c
      - |
        trap exit TERM
        cd /etc/coturn
        hostname --all-ip-addresses > addresses
        until [ -r turnserver.conf ]; do sleep 1; done
        used=$$(cat turnserver.conf)
        turnserver -c /etc/coturn/turnserver.conf --use-auth-secret --pidfile= &
        while kill -0 $$! && [ "$$(cat turnserver.conf)" = "$$used" ]; do sleep 1; done
    read_only: true
    cap_drop: [ALL]
    # The turnserver binary has this file capability and cannot be executed without it.
    cap_add: [NET_BIND_SERVICE]
    security_opt: [no-new-privileges]
    restart: unless-stopped

networks:
  default:
    ipam:
      config:
        # If this subnet is already in use, set NETWORK in .env.
        - subnet: ${NETWORK:-172.29.52}.0/24
          ip_range: ${NETWORK:-172.29.52}.128/25

volumes:
  hearth1:
  hearth2:
  hearth3:
  postgres:
  coturn:
