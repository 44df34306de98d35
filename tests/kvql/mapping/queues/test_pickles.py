"""Pickled queues and jobs keep working."""

import pickle

import kvql

FROM_0_7 = b"""
(ccopy_reg _reconstructor p0 (ckvql.mapping.queues.jobs Queue c__builtin__ object p1 NtRp2 (dVname Vmail sV_host g0
(ckvql.mapping.queues.threads Host g1 NtR(dVstore g0 (ckvql.mapping.store Store g1 NtRp3 (cfunctools partial
(ckvql.pool ConnectionPool p4 tR(g4 (t(dVnamespace Vmain p5 sVca NsVfiles NsVmin_size I0 sVmax_size I10 sVtimeout
F30.0 sVautocommit I01 sNtb(Vstore tRg5 ckvql.mapping.values unchanged p6 g6 tbsbsV_store g3 sV_table V"mail" sV_lease
p7 cdatetime timedelta (I0 I30 I0 tRp8 sV_exists I01 sV_coding g0 (ckvql.mapping.coding Coding c__builtin__ tuple (g6
g6 V ttRsbg0 (ckvql.mapping.queues.jobs Job g1 NtR(dVid I1 sVtries I1 sV_queue g2 sV_stored Vfirst sg7 g0
(ckvql.mapping.queues.leases Lease g1 NtR(dVlength g8 sV_begun_s F3887.961327607 sbsV_is_settled I00 sV_is_entered I00
sV_keeper Nsbt.
"""
"""A queue in the folder ``store`` and its first job, as 0.7.0 pickled them. Each space stands for a line break."""


def test_a_queue_and_a_job_from_release_0_7(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with kvql.open("store") as store:
        store.queue("mail").push("first")
        store.queue("mail").take()
    queue, job = pickle.loads(b"\n".join(FROM_0_7.split()))  # noqa: S301 - our own pickle
    with queue._table.store:
        with job:
            queue.push(f"after {job.value}")
        assert (queue.count(), next(iter(queue)).value) == (1, "after first")


def test_a_copy_keeps_the_timeout(tmp_path):
    with kvql.open(tmp_path) as store:
        copy = pickle.loads(pickle.dumps(store.queue("mail", timeout=5)))  # noqa: S301 - our own pickle
    with copy._table.store:
        assert copy._table.timeout_s == 5
