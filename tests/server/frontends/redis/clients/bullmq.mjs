// BullMQ: priorities, a delay, a retry, a parent with its child, and events.
import { FlowProducer, Queue, QueueEvents, Worker } from 'bullmq';
import Redis from 'ioredis';

const show = (name, ...answers) => console.log(`${name}:`, JSON.stringify(answers));
const connection = new Redis(process.env.REDIS_URL, { maxRetriesPerRequest: null });
await connection.flushdb();
const queue = new Queue('mail', { connection });
const events = new QueueEvents('mail', { connection, lastEventId: '0-0' });
const flow = { name: 'parent', queueName: 'mail', children: [{ name: 'child', queueName: 'mail' }] };
const jobs = [
  await queue.add('low', {}, { priority: 9 }),
  await queue.add('high', {}, { priority: 1 }),
  await queue.add('flaky', {}, { attempts: 2 }),
  (await new FlowProducer({ connection }).add(flow)).job,
];
show('waiting', await queue.getJobCounts());
const ran = [];
const run = async (job) => {
  ran.push(job.name);
  if (job.name === 'flaky' && !job.attemptsMade) throw new Error('first try');
  return job.name.length;
};
new Worker('mail', run, { connection });
show('results', await Promise.all(jobs.map((job) => job.waitUntilFinished(events))), ran);
show('delayed', await (await queue.add('later', {}, { delay: 100 })).waitUntilFinished(events));
show('done', await queue.getJobCounts());
process.exit();
