// A cache of API answers with Keyv.
import KeyvRedis from '@keyv/redis';
import Keyv from 'keyv';

const show = (name, ...answers) => console.log(`${name}:`, answers.map((a) => JSON.stringify(a)).join(' '));
const cache = new Keyv(new KeyvRedis(process.env.REDIS_URL), { namespace: 'weather' });
const other = new Keyv(new KeyvRedis(process.env.REDIS_URL), { namespace: 'news' });
for (const one of [cache, other]) one.on('error', (e) => console.log('error', e.message));
await cache.clear();
await other.clear();

show('set', await cache.set('ulm', { degrees: 21.5, sky: 'heiter ☀️' }, 60_000), await cache.get('ulm'));
show('absent', await cache.get('bonn'), await cache.has('bonn'), await cache.has('ulm'));
show('two namespaces', await other.set('ulm', 'festival'), await other.get('ulm'), (await cache.get('ulm')).degrees);
show('many', await cache.setMany([{ key: 'a', value: 1 }, { key: 'b', value: [2] }]), await cache.getMany(['a', 'x', 'b']));
await cache.set('short', 1, 20);
while (await cache.has('short'));
show('expired', await cache.get('short'));
const found = [];
for await (const [key, value] of cache.iterator()) found.push([key, value]);
show('iterator', found.sort());
show('delete', await cache.delete('a'), await cache.delete('a'), await cache.deleteMany(['b', 'x']));
await cache.clear();
show('clear', await cache.get('ulm'), await other.get('ulm'));
await other.clear();
process.exit();
