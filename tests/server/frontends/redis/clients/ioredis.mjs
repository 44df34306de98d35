// A chat server's use of ioredis: presence that expires, events about it, unread counters, profiles.
import { createInterface } from 'node:readline';
import Redis from 'ioredis';

const redis = new Redis(process.env.REDIS_URL);
const show = (name, ...answers) => console.log(`${name}:`, answers.map((a) => JSON.stringify(a)).join(' '));
const failure = (call) => call.then(() => 'no error', (e) => `${e.name} ${e.message}`);

await redis.flushdb();
show('set', await redis.set('name', 'Zoë 🐙', 'EX', 100), await redis.get('name'), await redis.get('nobody'));
show('buffer', await redis.set('photo', Buffer.from([0, 255, 10, 13])), await redis.getBuffer('photo'));
show('numbers', await redis.incr('unread'), await redis.incrby('unread', 5), await redis.decr('unread'));
show('profile', await redis.hset('profile:zoe', { city: 'Ulm', age: 31 }), await redis.hgetall('profile:zoe'));

// everything in one tick travels together
show('at once', await Promise.all(Array.from({ length: 100 }, (_, n) => redis.set(`m:${n}`, n))).then((a) => a.length));
show('pipeline', await redis.pipeline().get('m:7').incr('name').hget('profile:zoe', 'city').exec()
  .then((all) => all.map(([error, answer]) => error?.message ?? answer)));
show('multi', await redis.multi().incr('unread').expire('unread', 50).exec());
const keys = [];
for await (const some of redis.scanStream({ match: 'm:9*', count: 10 })) keys.push(...some);
show('scan', keys.sort());

// events when a key is set, expires or is deleted
await redis.config('SET', 'notify-keyspace-events', 'KEA');
const listener = redis.duplicate();
const events = [];
const enough = new Promise((done) => {
  listener.on('pmessage', (pattern, channel, message) => {
    events.push([channel, message]);
    if (events.length === 4) done();
  });
});
show('subscribe', await listener.psubscribe('__keyspace@0__:online:*', '__keyevent@0__:expired'));
await redis.set('online:ann', 1);
await redis.del('online:ann');
await redis.set('gone', 1, 'PX', 20);
await redis.set('online:bob', 1);
while (await redis.exists('gone'));
await enough;
show('events', events.sort());
show('unsubscribe', await listener.punsubscribe());
show('a listener is a client again', await listener.get('online:bob'));

show('unknown command', await failure(redis.call('FROBNICATE', 'x')));
show('lists', await failure(redis.lpush('jobs', 'x')));

// the connection breaks; the client connects again and repeats what was not answered
const back = new Promise((done) => redis.once('ready', done));
console.log('CUT THE CONNECTIONS');
await createInterface({ input: process.stdin })[Symbol.asyncIterator]().next();
await back;
show('connected again', await redis.get('unread'));
process.exit();
