-- One step on each line. After a ?, the step is only described. A # and a letter stand for a name that is too long.
create table t (id int primary key, a text, b int, code uuid, c varchar(20), d bytea, j jsonb, n numeric, ar int[], f boolean); insert into t values (1,'Stoneware',1,null,'jug','\x00415c7fff','{"a":[1,2.5,"x"],"bb":null}',12345.678,'{1,2,3}',true),(2,'porcelain ware',2,null,'cup',null,'"s"',0,'{}',false)
select show_trgm('Cat a-b'), show_trgm('Köln Привет 東京'), show_trgm(''), show_trgm('हिन्दी ภาษาไทย x_y ½ é')
select a, similarity(a,'ware'), a % 'stonewar', a <-> 'ware', 'ware' <% a, a %> 'ware', 'ware' <<% a, a %>> 'ware', 'ware' <<-> a, a <->> 'ware', 'ware' <<<-> a, a <->>> 'ware', c % 'jug', c % a from t order by a <-> 'ware'
select 'abc' % 'abd', 7 % '2', null::text % 'a', 'a' operator(public.%) 'a', public.similarity('a','a'), similarity('a',null), similarity('word','two words') > 0.3, round(similarity('word','two words')::numeric,3), similarity('word','two words')::float8, similarity('word','two words')*2, greatest(similarity('a','ab'),0.1)
select '5' % '2'
select count(*) from t where a % 'stonewar'
set pg_trgm.similarity_threshold = 0.1; select count(*) from t where a % 'stonewar'
select set_limit(2)
show pg_trgm.word_similarity_threshold
? select * from t where a % $1 or $2 <% a order by a <-> $3, similarity(a,$4)
? select make_interval(days := $1, secs => $2), jsonb_set(j, path => $3, replacement => $4) from t
create view vv as select id from t where a % 'stone' order by a <-> 'x'; select * from vv
select count(*) filter (where a % 'ware'), max(similarity(a,'ware')) from t group by a % 'x'
create extension if not exists btree_gist; create index on t using gist (id, a gist_trgm_ops); create index on t using gin (lower(a) gin_trgm_ops)
select * from jsonb_each(from_json => '{"a":1}')
select * from jsonb_path_query(path => '$.a', target := '{"a":1}', silent => true)
select jsonb_array_elements_text(from_json := '[1]')
select make_interval("days" := 3, hours:=2)
select make_interval(nope := 3)
select make_interval(days := 3, 2)
select normalize('ﬁ²', NFKC), normalize(U&'a\0301'), length(normalize('á', nfd)), 'á' is nfd normalized, 'á' is not normalized, normalize(null), is_normalized('a','NFC')
select pg_column_size(1), pg_column_size(1::int8), pg_column_size('abc'), pg_column_size('abc'::text), pg_column_size(1.5), pg_column_size(now()), pg_column_size(true), pg_column_size(null), pg_column_size(null::int), pg_column_size(array[1,2]), pg_column_size(array['a','bcdef',null]), pg_column_size('{"a":1}'::jsonb), pg_column_size('{"a": 1}'::json), pg_column_size(interval '1 day'), pg_column_size(gen_random_uuid()), pg_column_size('a'::char(5)), pg_column_size('1.1.1.1'::inet), pg_column_size(current_date), pg_column_size(100000000.0001), pg_column_size(repeat('a',500))
select pg_column_size(id), pg_column_size(a), pg_column_size(c), pg_column_size(d), pg_column_size(j), pg_column_size(n), pg_column_size(ar), pg_column_size(f), pg_column_size(a||'x') from t order by id
select pg_column_size(t.*) > 0, pg_column_size(t) > 0, pg_column_size(row(1,2)) > 0 from t
select sum(pg_column_size(a)) from t
set bytea_output = escape; select d, d::text, array[d], to_json(d), row(d), d || 'a' from t where id=1
create table bb (k bytea primary key, ar bytea[], s text, e bytea default '\x01'); insert into bb select d, array[d], d from t where id=1; insert into bb values ('\x5c00', '{"\\x5c01"}'); update bb set ar = ar || k; select * from bb order by 1
reset bytea_output; select *, k='\x5c00' from bb order by 1
select count(*) from bb where k = '\x5c00'
set work_mem = '65536'; show work_mem
set effective_cache_size = '1.5GB'; select setting, unit, vartype, current_setting(name) from pg_settings where name in ('effective_cache_size','enable_hashagg','seq_page_cost','join_collapse_limit','log_statement','lock_timeout') order by name
set effective_cache_size = 'lots'
set enable_hashagg = maybe
set local log_min_duration_statement = '1s'; set random_page_cost = 1.1; set constraint_exclusion = true; set force_parallel_mode=1; set synchronous_commit to local; set lc_monetary = 'C'; set jit_above_cost=-1; show constraint_exclusion
create table u (id int, mail text, v varchar(30), b int, del timestamptz, act boolean, st text, j jsonb, n int default 0); create unique index on u (lower(mail)); insert into u(id,mail) values (1,'A')
insert into u(id,mail) values (2,'a') on conflict (lower(mail)) do update set n = u.n+1 returning id,n
insert into u as x(id,mail) values (2,'a'),(3,'b') on conflict ((LOWER(x.mail::text))) do nothing returning id
insert into u(id,mail) values (2,'c'),(3,'C') on conflict (lower(mail)) do update set n=1
insert into u(id,mail) values (2,'a') on conflict (upper(mail)) do nothing
insert into u(id,mail) values (2,'a') on conflict (mail) do nothing
insert into u(id,mail) values (2,'a') on conflict (lower(nope)) do nothing
insert into u(id,mail) select 5,'B' on conflict (lower(mail), lower(mail)) where b > 1 do update set n=7 returning id
create unique index on u (lower((v)::text), coalesce(b, 0)) where del is null and act = true; insert into u(id,v,act) values (10,'V',true)
insert into u(id,v,act) values (11,'v',true) on conflict (coalesce(b,0), lower(v)) where act and del is null do update set n=5 returning id
insert into u(id,v,act) values (11,'v',true) on conflict (coalesce(b,0), lower(v)) where del is null do nothing
insert into u(id,v,act) values (11,'v',true) on conflict (coalesce(b,1), lower(v)) where act and del is null do nothing
insert into u(id,v,act) values (11,'v',false) on conflict (coalesce(b,0), lower(v)) where act and del is null do nothing returning id
create unique index on u ((j->>'k')) where st in ('a','b') and length(st) > 0; insert into u(id,j,st) values (20,'{"k":1}','a')
insert into u(id,j,st) values (21,'{"k":1}','b') on conflict ((j->>'k')) where st = 'a' and length(st) > 1 do update set n=2 returning id
insert into u(id,j,st) values (21,'{"k":1}','b') on conflict ((j->>'k')) where st = any(array['a'::text,'b'::text]) and length(st) > 0 do update set n=2 returning id
insert into u(id,j,st) values (21,'{"k":1}','b') on conflict ((j->>'k')) where st = 'c' and length(st) > 1 do nothing
create unique index on u (st) where st !~ '^[0-9 ]*$' and st ilike '%z%'; insert into u(id,st) values (30,'1'),(31,'1'),(32,'z')
insert into u(id,st) values (33,'z')
insert into u(id,st) values (33,'z') on conflict (st) where st !~ '^[0-9 ]*$' and st ilike '%z%' do nothing
create table k (id int, x int, y int); insert into k values (1,1,1),(2,2,2); create unique index k1 on k(id); create unique index k2 on k(x,y); create index k3 on k(y); create unique index k4 on k(y) where y>0; create unique index k5 on k((y+1))
alter table k add constraint kp primary key using index k1, add unique using index k2 deferrable
select conname, contype, pg_get_constraintdef(oid) from pg_constraint where conrelid='k'::regclass order by 1
select indexname from pg_indexes where tablename='k' and schemaname=current_schema order by 1
insert into k values (null,5,5)
insert into k values (1,5,5)
insert into k values (1,5,5) on conflict on constraint kp do update set x=9 returning *
alter table k add unique using index k3
alter table k add unique using index k4
alter table k add unique using index k5
alter table k add unique using index kp
alter table k add unique using index nope
begin; alter table k drop constraint kp; create unique index k6 on k(id,x); alter table k add primary key using index k6; commit; select * from k where id=1
create table ch (x int, y int); create unique index chi on ch(x); create table ch2 (x int references ch(x)); alter table ch add constraint chp primary key using index chi; insert into ch values (1); insert into ch2 values (1); select * from ch2
insert into ch2 values (2)
alter table k set (fillfactor=70, autovacuum_enabled=false, toast.autovacuum_enabled=off), set unlogged; alter table k set (fillfactor=80); alter index k3 set (fillfactor=50); select relname, reloptions, relpersistence from pg_class where oid in ('k'::regclass,'k3'::regclass) order by 1
alter table if exists only k reset (fillfactor), set logged, alter x set (n_distinct=-0.5), alter column x reset (n_distinct), replica identity using index k6, set without cluster; select reloptions, relpersistence from pg_class where oid='k'::regclass
alter table k alter nope set statistics 5
alter table k set (nope=1)
alter table k cluster on nope
drop function if exists f(), g(int, out x text) cascade; drop trigger if exists a on nope; drop policy if exists p on k; drop aggregate if exists a(*); drop operator if exists === (int,int); drop cast if exists (text as uuid); drop text search configuration if exists x; drop rule if exists r on k; drop procedure if exists p; drop publication if exists p; drop statistics if exists s
select * from (k a join k b using (id)) j (p,q) where j.p=1
select a.id from (k a join k b using (id)) j
select j.x from k a join k b using (id) as j
select j.id, count(*) from k a full join k b using (id) as j group by j.id order by 1
create view jv as select j.id, a.x from k a join k b using (id) as j; select * from jv order by 1
create view jv2 as select j.id from (k a join ch b using (x)) as j left join k c join k d on c.id=d.id on c.id=j.id; select * from jv2 order by 1
select * from k o, (k a join lateral (select o.id) z(w) on true) j order by 1,4
select * from k a join k b natural join k c on a.id=b.id cross join k d left join k e join k f using (id) using (y) order by 1 limit 0
select * from k a cross join k b join k c on c.id=a.id order by 1,4
with a as (with b as (select 4 n) update k set y=y+n+10 from b returning y), c as (with b as (select 1 n) insert into ch select 50+n from b returning x) select * from a, c order by 1
with a as (with b as (delete from k returning id) update k set y=1 returning y) select * from a
insert into t(id,code,j,a) values (unnest(array[7,8]), 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '{"a":1}', default) returning id, code, j
insert into t values (generate_series(20,21), (select null), null) on conflict do nothing returning id
insert into t(id) values (1),(generate_series(1,2))
? insert into t(id,b,code) values (unnest($1::int[]), $2, $3)
? select case when $1 <> '' then code = $1::uuid end from t
prepare p1 as select count(*) from t where case when $1 <> '' then code = $1::uuid else true end; execute p1('')
? select * from t where id = $1 or a = $1::text
? select * from t where id = $1 or id = $1::bigint
? select * from t where ($1::int is null or id = $1)
? select * from t where id = $1 limit $1
? with c as (select id from t where id = any($1)) select n from unnest($1) n join c on id=n
? with c as (select id from t where id = any($1)) insert into t(id) select unnest($1) from c
? with c as (delete from t where id = any($1)) insert into t(id) select unnest($1)
? with c as (update t set b=1 where id = any($1) returning id) insert into k(id,x) select n, $2 from unnest($1) n where n > 0 returning id
? select id from t where id = any($1) and b in (select unnest($1))
? select id from t where b = $1 and exists (select 1 from k where x = $1 + 1 and y::text = $1::text)
? update t set a = (case when $2 <> '' then $2 else a end), code = (case when $3 <> '' then $3::uuid end) where id = $1
? delete from t where case when $1 > 0 then id = $1 else code = $2::uuid end
? select id from t where $1 = 0 or id = $1::bigint
? select id from t where ($1 = '' or n > $1::numeric) and ($2 = '' or j @> $2::jsonb)
create table big (b bytea, id int); insert into big values (decode(repeat('ab',1000000),'hex'),1); update big set id=2; select length(b), md5(b) from big
select 1 in ((select 1 where false)), ((select 1)) + 1, array((select 1)), (((select 2)))
create unique index on t (id, lower(normalize(a, NFKC)))
select set_limit(0.8)
select case when false then ''::text::uuid end
select ''::text::uuid
prepare p2 as select count(*) from t where $1 = '' or n > $1::numeric; execute p2('')
((select 1)) union ((select 2)) order by 1
select count(*) from (((select 1)) union select 2) s where 1 in ((select 1 union select 2))
create type #e as enum ('a'); create table #t (id serial primary key, #c int constraint #k unique check (#c > 0), e #e); create index #i on #t (#c); insert into #t (#c, e) values (1, 'a'::#e)
select #t.#c, #c as #c from "#t" where #c = 1
insert into #t (#c) values (1) on conflict (#c) do update set #c = excluded.#c + 1 returning #c
insert into #t (#c) values (2) on conflict on constraint #k do nothing
select indexname, '#t'::regclass::text from pg_indexes where tablename = left('#t', 63) order by 1
with #w as (select 1 as #z) select #z + 1 from #w
begin; savepoint #s; rollback to #s; commit; listen #s; unlisten #s; create sequence #s; select nextval('#s')
create view #v as select 1 as #q; select #q from #v
alter table #t rename #c to #d; alter table #t drop constraint #k; drop index #i; select #d from #t
