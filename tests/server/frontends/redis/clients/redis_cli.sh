#!/usr/bin/env bash
# Administer data with redis-cli: single commands, a session, a bulk load, scanning, a value from a file.

redis() { redis-cli -u "$REDIS_URL" --no-auth-warning "$@" 2>&1; }
say() { echo "$*: $(redis "$@" | paste -sd '|')"; }

say PING
say FLUSHDB
say SET greeting 'hello, wörld'
say GET greeting
say SET greeting again NX
say GET nobody
say INCR visits
say INCRBY visits 10
say INCR greeting
say EXPIRE visits 100
say PERSIST visits
say TTL visits
say TTL nobody
say TYPE greeting
say EXISTS greeting visits nobody
say HSET user:1 name Ann city Ulm
say HSET user:2 name Bob
say HGETALL user:1
say --json HGETALL user:1
say --csv MGET greeting nobody visits
say HGET greeting name
say GET
say FROBNICATE the data

# a session: commands from standard input
echo "session: $(redis <<'COMMANDS' | paste -sd '|'
MULTI
INCR visits
GET visits
EXEC
MULTI
SET greeting bye
DISCARD
GET greeting
COMMANDS
)"

# a bulk load in the protocol, as Redis' manual recommends
load() { for n in $(seq 1 1000); do printf '*3\r\n$3\r\nSET\r\n$%d\r\n%s\r\n$%d\r\n%s\r\n' $((${#n} + 5)) "item:$n" ${#n} "$n"; done; }
echo "pipe: $(load | redis --pipe | tail -n 1)"
say DBSIZE
echo "scan: $(redis --scan --pattern 'item:99*' | sort | paste -sd ' ')"
echo "value from a file: $(printf 'two\nlines' | redis -x SET page) $(redis STRLEN page)"
say DEL greeting page nobody
say UNLINK user:1 user:2
say LPUSH jobs 1
