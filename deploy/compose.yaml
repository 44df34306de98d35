# In this folder, create the certificates and an administrator once. Then start the server:
#
#   docker compose run --rm kvql certs --host localhost
#   docker compose run --rm kvql users add admin --admin
#   docker compose up --detach
#   docker compose exec kvql kvql kvql://admin@localhost:7443 --ca certs/ca.pem
#
# Other clients need the file that `docker compose cp kvql:/var/lib/kvql/certs/ca.pem .` copies.
# To serve other machines, add a --host with the name that they use, and remove 127.0.0.1 below.
name: kvql

services:
  kvql:
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    command: [start, --no-create] # `users add` has created the store; without it, the server must not start
    ports:
      - "127.0.0.1:7443:7443"
    volumes:
      - store:/var/lib/kvql
    init: true
    restart: unless-stopped
    stop_grace_period: 2m # the server saves its log as a layer
    cap_drop: [ALL]
    ulimits:
      nofile: 65536

volumes:
  store:
