// rate-limiter-flexible, on ioredis and on node-redis.
import Redis from 'ioredis';
import { RateLimiterRedis } from 'rate-limiter-flexible';
import { createClient } from 'redis';

const clients = {
  ioredis: { storeClient: new Redis(process.env.REDIS_URL) },
  'node-redis': { storeClient: await createClient({ url: process.env.REDIS_URL }).connect(), useRedisPackage: true },
};
for (const [name, options] of Object.entries(clients)) {
  const show = (what, ...answers) => console.log(`${name} ${what}:`, JSON.stringify(answers));
  const limiter = new RateLimiterRedis({ ...options, points: 10, duration: 1000 });
  await limiter.delete('ann');
  const first = await limiter.consume('ann', 2);
  show('first', first.remainingPoints, first.isFirstInDuration, first.msBeforeNext > 500_000);
  const many = await Promise.allSettled(Array.from({ length: 50 }, () => limiter.consume('ann')));
  show('at once', many.filter((one) => one.status === 'fulfilled').length, (await limiter.get('ann')).consumedPoints);
  show('reward', (await limiter.reward('ann', 45)).remainingPoints, (await limiter.penalty('ann', 1)).remainingPoints);
  await limiter.block('ann', 100);
  show('blocked', await limiter.consume('ann').catch((refusal) => refusal.remainingPoints));
  show('delete', await limiter.delete('ann'), await limiter.get('ann'));
}
process.exit();
