// The executors that an action would move: one sentence for each reason, and the full list on request.

import type { Move } from "../api/types";
import { type Column, Table } from "../components/table";
import { executorName, plural, slotName } from "../format";

const COLUMNS: Column<Move>[] = [
  { title: "Executor", cell: (move) => `${move.topology}/${executorName(move)}` },
  { title: "From", cell: (move) => slotName(move.from) },
  { title: "To", cell: (move) => slotName(move.to) },
];

const distinct = (texts: string[]) => [...new Set(texts)];

function summaryOf(moves: Move[]): string {
  const workers = (side: "from" | "to") => distinct(moves.flatMap((move) => move[side]?.worker ?? [])).join(", ");
  const [from, to] = [workers("from"), workers("to")];
  const executors = `${plural(moves.length, "executor")} of ${distinct(moves.map((it) => it.topology.replace(/@.*/, ""))).join(", ")}`;
  if (from && to) return `${executors} would move from ${from} to ${to}`;
  return `${executors} would ${to ? `start on ${to}` : `stop on ${from}`}`;
}

export function Moves({ moves }: { moves: Move[] }) {
  const keyOf = ({ from, to, reason }: Move) => `${!from} ${!to} ${reason}`;
  const groups = distinct(moves.map(keyOf)).map((key) => moves.filter((move) => keyOf(move) === key));
  return (
    <div class="moves">
      <ul class="effects">
        {groups.map((group, index) => (
          <li key={index}>
            {summaryOf(group)}: {group[0]?.reason}
          </li>
        ))}
      </ul>
      <details>
        <summary>Show each executor</summary>
        <div class="card">
          <Table label="Moves" columns={COLUMNS} rows={moves} bounded />
        </div>
      </details>
    </div>
  );
}
