// A small driver for Node.js that follows docs/internals/protocol.md.
import { randomBytes } from 'node:crypto';
import { crc32 } from 'node:zlib';
import grpc from '@grpc/grpc-js';
import loader from '@grpc/proto-loader';

const file = (path) => new URL(path, import.meta.url).pathname;
const definitions = loader.loadSync([file('../../../proto/kvql/v1/kvql.proto'), file('status.proto')], {
  keepCase: true,
  longs: String,
  enums: String,
  defaults: true,
});
const OPTIONS = { 'grpc.keepalive_time_ms': 45000, 'grpc.max_reconnect_backoff_ms': 2000, 'grpc.enable_http_proxy': 0 };
const { Kvql } = grpc.loadPackageDefinition(definitions).kvql.v1;

// ── values ──
// A value is written as in the cases: null, true, 5, "text", {"decimal": "0.10"}. So no type is lost.

const CODES = { integer: 3, decimal: 4, float: 5, text: 6, bytes: 7, timestamp: 8, json: 9, interval: 10 };
const LISTS = { integer: 'integers', float: 'floats', bytes: 'blobs', timestamp: 'integers', interval: 'integers' };
const TYPES = Object.fromEntries(Object.entries(CODES).map(([type, code]) => [code, type]));

function toMicros(text) {
  const [, seconds, micros] = /^(.*)\.(\d{6})Z$/.exec(text);
  return BigInt(Date.parse(`${seconds}Z`)) * 1000n + BigInt(micros);
}

function fromMicros(number) {
  const micros = ((number % 1000000n) + 1000000n) % 1000000n;
  const seconds = new Date(Number((number - micros) / 1000n)).toISOString().slice(0, 19);
  return `${seconds}.${String(micros).padStart(6, '0')}Z`;
}

const WRITE = { float: Number, bytes: (text) => Buffer.from(text, 'hex'), timestamp: (text) => String(toMicros(text)) };
const READ = {
  float: (number) => (Object.is(number, -0) ? '-0' : String(number)),
  bytes: (buffer) => buffer.toString('hex'),
  timestamp: (micros) => fromMicros(BigInt(micros)),
};

/** Return the type of a value, and its text. */
export function typed(value) {
  if (value === null || typeof value === 'boolean') return [String(value), ''];
  if (typeof value === 'number') return ['integer', String(value)];
  if (typeof value === 'string') return ['text', value];
  const [[type, text]] = Object.entries(value);
  return [type, type === 'float' ? READ.float(Number(text)) : text];
}

function encode(values) {
  const out = { types: Buffer.alloc(values.length), integers: [], texts: [], floats: [], blobs: [] };
  values.forEach((value, at) => {
    const [type, text] = typed(value);
    out.types[at] = { null: 0, false: 1, true: 2 }[type] ?? CODES[type];
    if (type in CODES) out[LISTS[type] ?? 'texts'].push((WRITE[type] ?? String)(text));
  });
  return out;
}

function decode(values) {
  const next = { integers: 0, texts: 0, floats: 0, blobs: 0 };
  return [...values.types].map((code) => {
    if (code < 3) return [null, false, true][code];
    const type = TYPES[code];
    if (!type) throw new Error(`value type ${code} is newer than this driver`);
    const list = LISTS[type] ?? 'texts';
    return { [type]: (READ[type] ?? String)(values[list][next[list]++]) };
  });
}

function rowsOf(rows) {
  const columns = (rows?.columns ?? []).map(decode);
  return (columns[0] ?? []).map((_, at) => columns.map((column) => column[at]));
}

// ── errors ──

export class Failure extends Error {
  constructor(error, results = []) {
    super(`${error.sqlstate}: ${error.message}`);
    Object.assign(this, { error, results });
  }
}

function failureOf(status) {
  const [details] = status.metadata?.get('grpc-status-details-bin') ?? [];
  for (const detail of details ? definitions['google.rpc.Status'].deserialize(details).details : [])
    if (detail.type_url.endsWith('/kvql.v1.Error')) return new Failure(definitions['kvql.v1.Error'].deserialize(detail.value));
  const sqlstates = { [grpc.status.UNAVAILABLE]: '08006', [grpc.status.UNAUTHENTICATED]: '28000', [grpc.status.CANCELLED]: '57014' };
  return new Failure({ sqlstate: sqlstates[status.code] ?? 'XX000', message: status.details });
}

// ── connections ──

export class Connection {
  #ids = 0;
  #key = randomBytes(16);
  #sequence = 0;

  static async open(address, ca, user, password, namespace) {
    const made = new Connection();
    made.client = new Kvql(address, grpc.credentials.createSsl(ca), OPTIONS);
    made.namespace = namespace;
    const tokens = await new Promise((done, failed) =>
      made.client.Login({ user, password }, (error, answer) => (error ? failed(failureOf(error)) : done(answer))),
    );
    made.metadata = new grpc.Metadata();
    made.metadata.set('authorization', `Bearer ${tokens.access_token}`);
    return made;
  }

  request(text, parameters = [], lane = 0) {
    const named = !Array.isArray(parameters);
    const command = { text, parameters: encode(Object.values(parameters)), parameter_names: named ? Object.keys(parameters) : [] };
    return { namespace: this.namespace, lane, standalone: !lane, text: command };
  }

  repeatable(request) {
    return { ...request, repeat_key: this.#key, repeat_sequence: ++this.#sequence };
  }

  /** Run a request in the session, and return the result of each statement. */
  async run(request) {
    const id = String(++this.#ids);
    this.session ??= this.client.Session(this.metadata);
    this.answers ??= this.session[Symbol.asyncIterator]();
    this.session.write({ requests: [{ ...request, id }] });
    const results = [];
    let result = { columns: [], rows: [] };
    for (;;) {
      const { value: batch } = await this.answers.next().catch((status) => Promise.reject(failureOf(status)));
      for (const response of batch.responses.filter((response) => response.id === id)) {
        const header = response.rows_header;
        if (header) result.columns = header.names.map((name, at) => [name, header.types[at]]);
        result.rows.push(...rowsOf(response.rows));
        if (response.error) throw new Failure(response.error, results);
        if (response.done) {
          results.push({ ...result, done: response.done });
          result = { columns: [], rows: [] };
        }
        if (response.last) return results;
      }
    }
  }

  disconnect() {
    this.session?.on('error', () => {}).cancel();
    this.session = this.answers = undefined;
  }

  close() {
    this.disconnect();
    this.client.close();
  }
}

// ── watches ──

function positionAfter(position, event) {
  const text = `${event.revision.integer}.${Buffer.from(event.key?.text ?? '').toString('hex')}.${position}`;
  return `${text}.${crc32(text).toString(16).padStart(8, '0')}`;
}

export class Watch {
  #events = [];

  static async begin(connection, request, position) {
    const made = new Watch();
    made.position = made.sent = position;
    made.call = connection.client.Watch(position ? { ...request, resume: position } : request, connection.metadata);
    made.answers = made.call[Symbol.asyncIterator]();
    await made.#receive();
    return made;
  }

  async next() {
    while (!this.#events.length) await this.#receive();
    const [event, position] = this.#events.shift();
    this.position = position;
    return event;
  }

  async #receive() {
    const { value: response } = await this.answers.next().catch((status) => Promise.reject(failureOf(status)));
    if (response.rows_header) this.names = response.rows_header.names;
    for (const row of rowsOf(response.rows)) {
      const event = Object.fromEntries(row.map((value, at) => [this.names[at], value]));
      this.#events.push([event, positionAfter(this.sent, event)]);
    }
    if (!response.progress) return;
    this.sent = response.progress.position;
    if (this.#events.length) this.#events.at(-1)[1] = this.sent;
    else this.position = this.sent;
  }

  close() {
    this.call.on('error', () => {}).cancel();
  }
}
