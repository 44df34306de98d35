# Run these commands in this folder. The first two create the certificates and an administrator, and are only needed once:
#
#   docker compose run --rm kvql certs --host localhost
#   docker compose run --rm kvql users add admin --admin
#   docker compose up --detach
#   docker compose exec kvql kvql kvql://admin@localhost:7443 --ca certs/ca.pem
#
# Other clients need ca.pem, which you can get with `docker compose cp kvql:/var/lib/kvql/certs/ca.pem .`
# To accept connections from other machines, add a --host for the name that they use, and remove 127.0.0.1 below.
name: kvql

services:
  kvql:
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    command: [start, --no-create] # `users add` creates the store, so refuse to start if it is missing
    ports:
      - "127.0.0.1:7443:7443"
    volumes:
      - store:/var/lib/kvql
    init: true
    restart: unless-stopped
    stop_grace_period: 2m # allow time for the final checkpoint
    cap_drop: [ALL]
    ulimits:
      nofile: 65536

volumes:
  store:
