// The latest checkpoint, and the Checkpoints tab with their history.

import { usePoll } from "../../api/hooks";
import { apiUrl } from "../../api/http";
import type {
  CheckpointFailure,
  CheckpointHistory,
  Checkpoints,
  CommittedCheckpoint,
  TopologyDetail,
} from "../../api/types";
import { Chart } from "../../components/chart";
import { Card, Facts, Loading } from "../../components/layout";
import { FailureNotice, Message } from "../../components/notice";
import { Badge } from "../../components/status";
import { type Column, numberColumn, Table } from "../../components/table";
import { bytes, dateTime, millis, NONE, number, sentence } from "../../format";

const POLL_MS = 2000;

export function CheckpointsCard({ checkpoints }: { checkpoints: Checkpoints }) {
  const { late_task, idle } = checkpoints;
  const latest = checkpoints.number > 0 ? checkpoints : undefined;
  return (
    <Card
      title="Checkpoints"
      note={
        late_task ? (
          <>
            <Badge tone="amber">Late</Badge>
            {sentence(late_task)}
          </>
        ) : (
          idle && (
            <>
              <Badge>Idle</Badge>Nothing has changed since the latest checkpoint
            </>
          )
        )
      }
    >
      <Facts
        facts={[
          ["Latest", latest ? `#${latest.number}` : "None yet"],
          ["Age", millis(latest?.age_ms)],
          ["Size", bytes(latest?.bytes)],
          ["Duration", millis(latest?.duration_ms)],
          ["Pause", millis(latest?.pause_ms)],
          ["Generation", number(checkpoints.generation)],
          ["Rollbacks", number(checkpoints.rollbacks)],
        ]}
      />
    </Card>
  );
}

const COLUMNS: Column<CommittedCheckpoint>[] = [
  { title: "Checkpoint", cell: (it) => `#${it.number}` },
  { title: "Committed", cell: (it) => dateTime(it.at_ms) },
  numberColumn("Size", (it) => it.bytes, bytes),
  numberColumn("Duration", (it) => it.duration_ms, millis, "Time from the barrier to the commit"),
  numberColumn("Pause", (it) => it.pause_ms, millis, "Longest time for which a task took no rows"),
  numberColumn("Generation", (it) => it.generation, number, "Each start, recovery and rebalance begins one"),
];

const FAILURE_COLUMNS: Column<CheckpointFailure>[] = [
  { title: "Time", cell: (it) => dateTime(it.at_ms) },
  { title: "After checkpoint", cell: (it) => (it.checkpoint > 0 ? `#${it.checkpoint}` : NONE) },
  { title: "Cause", kind: "text", cell: (it) => <Message text={sentence(it.cause) || NONE} /> },
];

function History({ committed }: { committed: CommittedCheckpoint[] }) {
  const axis = { x: committed.map((it) => it.at_ms), time: true };
  const line = (label: string, key: keyof CommittedCheckpoint) => ({ label, values: committed.map((it) => it[key]) });
  const times = [line("Duration", "duration_ms"), line("Pause", "pause_ms")];
  return (
    <>
      <div class="charts">
        <Card title="Size">
          <Chart label="Size" {...axis} series={[line("Size", "bytes")]} format={bytes} />
        </Card>
        <Card title="Duration">
          <Chart label="Duration" {...axis} series={times} format={millis} />
        </Card>
      </div>
      <Card title="History" note="Frequent checkpoints are sampled, so numbers can be missing">
        <Table label="Checkpoints" columns={COLUMNS} rows={committed.toReversed()} rowKey={(it) => it.at_ms} bounded />
      </Card>
    </>
  );
}

export function CheckpointsTab({ detail }: { detail: TopologyDetail }) {
  const url = apiUrl(["topologies", detail.summary.name, "checkpoints"]);
  const { value, failure } = usePoll<CheckpointHistory>(url, POLL_MS);
  return (
    <>
      {detail.checkpoints && <CheckpointsCard checkpoints={detail.checkpoints} />}
      {!value && <FailureNotice failure={failure} />}
      {!!value?.failures.length && (
        <Card title="Rollbacks">
          <Table label="Rollbacks" columns={FAILURE_COLUMNS} rows={value.failures.toReversed()} bounded />
        </Card>
      )}
      {value?.committed.length ? (
        <History committed={value.committed} />
      ) : (
        !failure && <Loading label="Waiting for a checkpoint" />
      )}
    </>
  );
}
