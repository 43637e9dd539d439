// The Raft group.

import type { Cluster, Master } from "../api/types";
import { Card, PageHeader, Stat } from "../components/layout";
import { Concerns } from "../components/notice";
import { StateBadge } from "../components/status";
import { type Column, numberColumn, Table } from "../components/table";
import { number, plural } from "../format";

const COLUMNS: Column<Master>[] = [
  { title: "Name", cell: (it) => <span class="strong">{it.name}</span>, sort: (it) => it.name },
  { title: "Role", cell: (it) => <StateBadge state={it.role} /> },
  { title: "State", cell: (it) => <StateBadge state={it.alive ? "alive" : "unreachable"} /> },
  { title: "Address", cell: (it) => it.address },
  numberColumn("Applied index", (it) => (it.alive ? it.applied : null)),
  numberColumn("Lag", (it) => (it.alive ? it.lag : null), number, "Log entries behind the leader"),
  numberColumn("Missing packages", (it) => (it.alive ? it.missing_blobs : null)),
  numberColumn("Missing checkpoint files", (it) => (it.alive ? it.missing_checkpoint_files : null)),
  numberColumn("Feature level", (it) => it.feature_level),
];

export function Masters({ cluster: { status, masters } }: { cluster: Cluster }) {
  const voters = masters.filter((it) => it.role !== "learner");
  const alive = voters.filter((it) => it.alive).length;
  const spare = alive - (Math.floor(voters.length / 2) + 1);
  return (
    <>
      <PageHeader title="Masters" note={`Cluster ${status.cluster_id}`} />
      <Concerns concerns={status.concerns.filter((it) => /^(master|cluster)/.test(it.subject))} />
      <dl class="stats">
        <Stat label="Leader" value={status.leader || "None"} bad={!status.leader} />
        <Stat
          label="Voters alive"
          value={`${alive} of ${voters.length}`}
          bad={alive < voters.length}
          note={spare < 0 ? "No quorum" : `Tolerates ${plural(spare, "failure")}`}
        />
        <Stat label="Term" value={number(status.term)} />
        <Stat label="Revision" value={number(status.revision)} note={`Feature level ${status.feature_level}`} />
      </dl>
      <Card title="Members">
        <Table label="Masters" columns={COLUMNS} rows={masters} rowKey={(it) => it.raft_id} />
      </Card>
    </>
  );
}
