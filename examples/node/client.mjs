// Usage: KVQL_PASSWORD=… node client.mjs HOST:PORT CA_FILE USER
// A short client on proto/. It neither refreshes its token nor repeats a lost request: see docs/internals/protocol.md.
import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import grpc from '@grpc/grpc-js';
import loader from '@grpc/proto-loader';

const proto = fileURLToPath(new URL('../../proto/kvql/v1/kvql.proto', import.meta.url));
const { Kvql } = grpc.loadPackageDefinition(loader.loadSync(proto, { longs: String, defaults: true })).kvql.v1;

function encode(parameters) {
  const values = { types: [], integers: [], floats: [], texts: [], blobs: [] };
  const add = (type, list, item) => {
    values.types.push(type);
    list?.push(item);
  };
  for (const value of parameters) {
    if (value === null) add(0);
    else if (typeof value === 'boolean') add(value ? 2 : 1);
    else if (Number.isSafeInteger(value)) add(3, values.integers, value);
    else if (typeof value === 'bigint' && value === BigInt.asIntN(64, value)) add(3, values.integers, String(value));
    else if (typeof value === 'number') add(5, values.floats, value);
    else if (typeof value === 'string') add(6, values.texts, value);
    else if (value instanceof Uint8Array) add(7, values.blobs, value);
    else if (value instanceof Date) add(8, values.integers, String(BigInt(value.getTime()) * 1000n));
    else if (typeof value === 'object') add(9, values.texts, JSON.stringify(value));
    else throw new TypeError(`cannot send ${value}`);
  }
  return { ...values, types: Buffer.from(values.types) };
}

function decode({ types, integers, floats, texts, blobs }) {
  return [...types].map((type) => {
    if (type < 3) return [null, false, true][type];
    if (type === 3 || type === 10) return BigInt(integers.shift()); // an INTERVAL is in microseconds
    if (type === 4 || type === 6) return texts.shift(); // a DECIMAL keeps its digits
    if (type === 5) return floats.shift();
    if (type === 7) return blobs.shift();
    if (type === 8) return new Date(Number(BigInt(integers.shift()) / 1000n));
    if (type === 9) return JSON.parse(texts.shift());
    throw new Error(`value type ${type} is newer than this client`);
  });
}

function rowsOf(response) {
  const columns = (response.rows?.columns ?? []).map(decode);
  return (columns[0] ?? []).map((_, at) => columns.map((column) => column[at]));
}

const [address, caFile, user] = process.argv.slice(2);
const client = new Kvql(address, grpc.credentials.createSsl(readFileSync(caFile)), { 'grpc.enable_http_proxy': 0 });
const tokens = await promisify(client.Login).call(client, { user, password: process.env.KVQL_PASSWORD });
const metadata = new grpc.Metadata();
metadata.set('authorization', `Bearer ${tokens.accessToken}`);

async function execute(text, ...parameters) {
  const request = { namespace: 'example', text: { text, parameters: encode(parameters) } };
  const reply = await promisify(client.Execute).call(client, request, metadata);
  return reply.responses.flatMap(rowsOf);
}

await execute('UPSERT ? ? TTL ?', 'session', { user: 'ann' }, '60s');
await execute('BEGIN; UPSERT apples 5; UPSERT open (TRUE); COMMIT');
for (const row of await execute('SELECT key, value, key.ttl IS NOT NULL ORDER BY key')) console.log(...row);
await execute('PUT ? ?', 'apples', 6).catch((error) => console.log('refused:', ...error.metadata.get('kvql-sqlstate')));
client.close();
