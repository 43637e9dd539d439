// The slots of a topology and the executors in each.

import type { Executor, SlotStatus, TopologyDetail } from "../../api/types";
import { Card, Empty } from "../../components/layout";
import { Message } from "../../components/notice";
import { StateBadge } from "../../components/status";
import { type Column, numberColumn, Table } from "../../components/table";
import { bytes, cores, executorName, NONE, plural, sentence, slotName } from "../../format";
import { href } from "../../router";

const UNPLACED_COLUMNS: Column<Executor>[] = [
  { title: "Executor", cell: executorName },
  { title: "Reason", kind: "text", cell: (it) => <Message text={sentence(it.reason?.cause ?? NONE)} /> },
  { title: "Fix", kind: "text", cell: (it) => <Message text={sentence(it.reason?.next_step ?? NONE)} /> },
];

function Slots({ title, slots, executors }: { title: string; slots: SlotStatus[]; executors: Executor[] }) {
  const unplaced = executors.filter((it) => it.slot === null);
  const executorsOf = ({ slot }: SlotStatus) => executors.filter((it) => slotName(it.slot) === slotName(slot));
  const columns: Column<SlotStatus>[] = [
    {
      title: "Slot",
      sort: (it) => slotName(it.slot),
      cell: ({ slot }) => (
        <a class="strong" href={href(["workers"], { q: slot?.worker })}>
          {slotName(slot)}
        </a>
      ),
    },
    { title: "State", cell: (it) => <StateBadge state={it.state} /> },
    {
      title: "Executors",
      kind: "text",
      cell: (it) => (
        <>
          <div class="row">
            {executorsOf(it).map((executor) => (
              <code key={executor.first_task}>{executorName(executor)}</code>
            ))}
          </div>
          {it.text && <p class="muted small">{it.text}</p>}
        </>
      ),
    },
    numberColumn("CPU", (it) => it.usage?.cpu_percent, cores),
    numberColumn("Memory", (it) => it.usage?.memory_bytes, bytes, "Resident memory, with shared pages divided"),
    numberColumn("Disk", (it) => it.usage?.disk_bytes, bytes, "State files and logs"),
    { title: "Address", cell: (it) => it.address || NONE },
    { title: "PID", kind: "number", cell: (it) => it.pid || NONE },
    numberColumn("Failures", (it) => it.failures),
  ];
  return (
    <>
      {unplaced.length > 0 && (
        <Card title={`${title}: ${plural(unplaced.length, "executor")} without a slot`}>
          <Table label="Unplaced executors" columns={UNPLACED_COLUMNS} rows={unplaced} />
        </Card>
      )}
      <Card title={title} note={plural(slots.length, "slot")}>
        {slots.length > 0 ? (
          <Table label="Slots" columns={columns} rows={slots} rowKey={(it) => slotName(it.slot)} />
        ) : (
          <Empty icon="workers" title="No slots are assigned" />
        )}
      </Card>
    </>
  );
}

export function Placement({ detail: { summary, slots, executors, upgrade } }: { detail: TopologyDetail }) {
  // The other version of an upgrade is the new one before the switch, and the old one after it.
  const role = upgrade && upgrade.version > summary.version ? "deploying" : "standby";
  return (
    <>
      <Slots title={`Version ${summary.version}`} slots={slots} executors={executors} />
      {upgrade && (
        <Slots title={`Version ${upgrade.version} (${role})`} slots={upgrade.slots} executors={upgrade.executors} />
      )}
    </>
  );
}
