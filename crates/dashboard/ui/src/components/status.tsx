// Indicators of health, state and load. None relies on colour alone.

import type { ComponentChildren } from "preact";
import type { Connection } from "../api/hooks";
import type { Health } from "../api/types";
import { ago, dateTime, percent, sentence } from "../format";

export type Tone = Health | "accent";

export const HEALTH_LABELS: Record<Health, string> = {
  green: "Healthy",
  amber: "Degraded",
  red: "Unhealthy",
  unknown: "Unknown",
};

const STATE_TONES: Record<string, Tone> = {
  active: "accent",
  leader: "accent",
  alive: "green",
  running: "green",
  starting: "amber",
  waiting: "amber",
  suspect: "amber",
  draining: "amber",
  quarantined: "amber",
  "cut-off": "red",
  dead: "red",
  exited: "red",
  killed: "red",
  unreachable: "red",
};

export function Badge({ tone = "unknown", children }: { tone?: Tone; children: ComponentChildren }) {
  return <span class={`badge tone-${tone}`}>{children}</span>;
}

export function HealthBadge({ health }: { health: Health }) {
  return (
    <Badge tone={health}>
      <span class="dot" />
      {HEALTH_LABELS[health]}
    </Badge>
  );
}

/** The state of a topology, worker, slot or master. */
export function StateBadge({ state }: { state: string }) {
  return <Badge tone={STATE_TONES[state]}>{sentence(state)}</Badge>;
}

export function LiveBadge({ connection, paused }: { connection: Connection; paused?: boolean }) {
  if (paused) return <Badge>Paused</Badge>;
  if (connection.failure?.retry) return <Badge tone="amber">Reconnecting</Badge>;
  if (connection.failure) return <Badge tone="red">Stopped</Badge>;
  if (!connection.live) return <Badge>Connecting</Badge>;
  return (
    <Badge tone="green">
      <span class="dot" />
      Live
    </Badge>
  );
}

/** A share between 0 and 1, as a bar followed by text. */
export function Meter({ share, tone = "accent", text }: { share: number; tone?: Tone; text?: string }) {
  return (
    <span class={`meter tone-${tone}`}>
      <span class="track">
        <span style={{ width: `${Math.min(share || 0, 1) * 100}%` }} />
      </span>
      <span>{text ?? percent(share)}</span>
    </span>
  );
}

/** A time relative to `now`, which comes from the server because the browser's clock may differ. */
export function Ago({ at, now }: { at: number | string; now: number }) {
  const ms = typeof at === "string" ? Date.parse(at) : at;
  return <span title={dateTime(ms)}>{ago(now - ms)}</span>;
}
