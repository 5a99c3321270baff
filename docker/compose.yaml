# A standalone Hearth node with the embedded database and automatic Let's Encrypt certificates.
#
# Point the domain at this machine, create .env in this directory, then run `docker compose up --detach`:
#
#     HEARTH_DOMAIN=example.org
#     HEARTH_ACME__AGREE_TO_TERMS=true
#     HEARTH_FIRST_ADMIN__PASSWORD=…          (for admin@example.org; if unset, Hearth logs a setup link)
#
# To enable audio and video calls, run `docker compose exec hearth hearth calls setup` afterward.
#
# You can set other HEARTH_… variables in .env too. See "Run Hearth in Docker or Podman" in the manual.

name: hearth

services:
  hearth:
    image: ${IMAGE:-localhost/hearth:0.2.0-dev}
    build:
      context: ..
      dockerfile: docker/Dockerfile
    hostname: hearth
    env_file: .env
    environment:
      HEARTH_DOMAIN: ${HEARTH_DOMAIN:?set it to your XMPP domain in .env}
      HEARTH_ACME__AGREE_TO_TERMS: ${HEARTH_ACME__AGREE_TO_TERMS:?set it to true in .env to accept the Let's Encrypt terms}
      HEARTH_PROPERTIES__ACME__ENABLED: ${HEARTH_PROPERTIES__ACME__ENABLED:-true}
      HEARTH_PROPERTIES__HTTP__PUBLIC_URL: ${HEARTH_PROPERTIES__HTTP__PUBLIC_URL:-https://${HEARTH_DOMAIN}}
      HEARTH_PROXY65__LISTEN: ${HEARTH_PROXY65__LISTEN:-0.0.0.0:7777,[::]:7777}
    ports:
      - "5222:5222" # clients, STARTTLS
      - "5223:5223" # clients, direct TLS
      - "5269:5269" # federation
      - "7777:7777" # SOCKS5 file transfer proxy
      - "443:7443" # web client, uploads, invitations
      - "80:8080" # ACME HTTP-01 challenges
      - "127.0.0.1:9091:9091" # admin console, loopback only
    volumes:
      - data:/var/lib/hearth
      - coturn:/etc/coturn
    read_only: true
    cap_drop: [ALL]
    security_opt: [no-new-privileges]
    restart: unless-stopped
    # Graceful shutdown takes up to 43 s.
    stop_grace_period: 45s

  # STUN/TURN server for calls. Idle until you run `docker compose exec hearth hearth calls setup`.
  coturn:
    image: docker.io/coturn/coturn:4.17.0
    # coturn needs real client IP addresses and hundreds of UDP ports.
    network_mode: host
    # Same UID as the Hearth container, which initializes the shared volume.
    user: "65532:65532"
    depends_on: [hearth]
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

volumes:
  data:
  coturn:
