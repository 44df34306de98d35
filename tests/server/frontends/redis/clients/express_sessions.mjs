// A web application whose sessions are in Redis, with node-redis, connect-redis and express-session.
import { RedisStore } from 'connect-redis';
import express from 'express';
import session from 'express-session';
import { createClient } from 'redis';

const show = (name, ...answers) => console.log(`${name}:`, answers.map((a) => JSON.stringify(a)).join(' '));
const client = createClient({ url: process.env.REDIS_URL });
client.on('error', () => {}); // it connects again by itself
await client.connect();
await client.flushDb();

const store = new RedisStore({ client, prefix: 'shop:' });
const app = express();
app.use(session({ store, secret: 'keyboard cat', resave: false, saveUninitialized: false, rolling: true, cookie: { maxAge: 60_000 } }));
app.get('/visit', (request, response) => {
  request.session.visits = (request.session.visits ?? 0) + 1;
  response.json(request.session.visits);
});
app.get('/login/:name', (request, response, next) => request.session.regenerate((error) => {
  request.session.user = request.params.name;
  error ? next(error) : response.json('welcome');
}));
app.get('/whoami', (request, response) => response.json(request.session.user ?? 'nobody'));
app.get('/logout', (request, response, next) => request.session.destroy((error) => (error ? next(error) : response.json('bye'))));
const server = app.listen(0, '127.0.0.1');
await new Promise((done) => server.on('listening', done));

/** A browser, which returns its cookie. */
function browser() {
  let cookie = '';
  return async (path) => {
    const answer = await fetch(`http://127.0.0.1:${server.address().port}${path}`, { headers: { cookie } });
    cookie = answer.headers.get('set-cookie')?.split(';')[0] ?? cookie;
    return answer.json();
  };
}

const [ann, bob] = [browser(), browser()];
show('visits', await ann('/visit'), await ann('/visit'), await bob('/visit'), await ann('/visit'));
show('login', await ann('/login/ann'), await ann('/whoami'), await bob('/whoami'));
const ids = (await store.ids()).length, all = (await store.all()).map((one) => one.user ?? 'nobody').sort();
show('sessions', await store.length(), ids, all);
const [key] = await client.keys('shop:*');
const left = await client.ttl(key);
show('a session expires', left > 0 && left <= 60);
show('logout', await ann('/logout'), await ann('/whoami'), await store.length());
await store.clear();
show('all logged out', await bob('/whoami'), await client.dbSize());
process.exit();
