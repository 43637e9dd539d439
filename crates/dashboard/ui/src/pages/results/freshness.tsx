// The age of the checkpoint that rows come from.

import type { Freshness } from "../../api/types";
import { Ago, Badge, HealthBadge } from "../../components/status";

export function FreshnessNote({ freshness, now }: { freshness: Freshness; now: number }) {
  const { checkpoint_at_ms, idle, health } = freshness;
  return (
    <span class="badges">
      <span>
        Checkpoint <Ago at={checkpoint_at_ms} now={now} />
      </span>
      {idle && (
        <span title="The pipeline has had no input since this checkpoint, so the rows are current">
          <Badge>Idle</Badge>
        </span>
      )}
      {(health === "amber" || health === "red") && <HealthBadge health={health} />}
    </span>
  );
}
