// Shows the plan for a pipeline, and applies it after confirmation.

import { useEffect, useState } from "preact/hooks";
import { Effects } from "../../actions/dialog";
import type { Result } from "../../api/http";
import type { PipelineChange, PipelineRequest } from "../../api/types";
import { Dialog, IconButton } from "../../components/controls";
import { Loading } from "../../components/layout";
import { FailureNotice, Notice, Warnings } from "../../components/notice";
import { topologyHref } from "../../router";
import { Lines } from "../topology/changes";
import type { Line } from "../topology/diff";
import { send } from "./api";
import { type Choices, EditChoices } from "./choices";

/** The codes of an edit that does not fit the pipeline's state, and of one that would leave a target wrong. */
const NEEDS_CHOICE = ["SQ5031", "SQ5044"];
/** The codes of a start with empty state that would overwrite totals, and of one that would lose keyed state. */
const NEEDS_EMPTY_START = ["SQ5045", "SQ5050"];

const EDITS: Record<string, string> = {
  "same-results": "The results stay the same.",
  "from-now-on": "The edit applies to rows that are read from now on. Earlier output stays as it is.",
  reset: "The components that are reset start empty.",
  rebuild: "The results are computed again from the history.",
};
const MARKS: Record<string, Line["kind"]> = { "+": "added", "-": "removed", " ": "same" };

function linesOf(diff: string): Line[] {
  const hunks = diff.replace(/^--- .*\n\+\+\+ .*\n/, "").trimEnd();
  return hunks.split("\n").map((line) => {
    const kind = MARKS[line.charAt(0)];
    return kind ? { kind, text: line.slice(1) } : { kind: "gap", text: line };
  });
}

/** Warns if the plan changes anything other than the version that the editor loaded. */
function conflicts({ name, action, version }: PipelineChange, { based_on: base }: PipelineRequest): string[] {
  const warnings = [];
  if (base && base.name !== name) warnings.push(`The name has changed, so ${base.name} stays as it is`);
  if (action !== "update") return warnings;

  if (base?.name !== name) warnings.push(`This replaces the existing topology ${name}`);
  else if (base.version !== version)
    warnings.push(`This replaces version ${version}, but you edited version ${base.version}`);
  return warnings;
}

function Plan({ change, draft }: { change: PipelineChange; draft: PipelineRequest }) {
  const { name, action, edit, diff, release, targets, warnings } = change;
  if (action === "none") return <Notice tone="green" title={`${name} is unchanged`} />;
  return (
    <>
      <p class="strong">
        {action === "create" ? "Create" : "Update"} {name}. {edit && EDITS[edit]}
      </p>
      <Warnings warnings={[...conflicts(change, draft), ...warnings]} />
      {diff && <Lines lines={linesOf(diff)} />}
      <Effects {...change} />
      <p class="muted">
        Runs on Squall {release}.{targets.length > 0 && ` Writes ${targets.join(", ")}.`}
      </p>
    </>
  );
}

export function Review({ draft, onClose }: { draft: PipelineRequest; onClose: () => void }) {
  // Each new object starts a preview, and Apply sends the one that was previewed.
  const [choices, setChoices] = useState<Choices>({});
  const [plan, setPlan] = useState<Result<PipelineChange> | null>(null);
  const [offersChoices, setOffersChoices] = useState(false);
  const [isOutdated, setOutdated] = useState(false);
  const [sending, setSending] = useState(false);
  const [outcome, setOutcome] = useState<Result<PipelineChange> | null>(null);
  const failure = outcome?.failure ?? plan?.failure;

  useEffect(() => {
    let isLatest = true;
    send<PipelineChange>("plan", { ...draft, ...choices }).then((result) => {
      if (!isLatest) return;
      setPlan(result);
      if (result.failure && NEEDS_CHOICE.includes(result.failure.code)) setOffersChoices(true);
    });
    return () => {
      isLatest = false;
    };
  }, [draft, choices]);
  // As an effect, this does not navigate if the user has closed the dialog in the meantime.
  useEffect(() => {
    if (outcome?.value) location.assign(topologyHref(outcome.value.name));
  }, [outcome]);

  const preview = (next: Choices) => {
    setOutcome(null);
    setPlan(null);
    setChoices({ ...next });
  };
  const choose = (next: Choices) => {
    setOutdated(false);
    preview(next);
  };
  const apply = async () => {
    if (!plan?.value) return;
    setSending(true);
    setOutcome(await send<PipelineChange>("apply", { ...draft, ...choices, expected_revision: plan.value.revision }));
    setSending(false);
  };

  return (
    <Dialog label="Review the change" onClose={onClose}>
      <div class="dialog-header">
        <h2>Review the change</h2>
        <IconButton icon="close" label="Close" onClick={onClose} />
      </div>
      <div class="dialog-body">
        <FailureNotice failure={failure} />
        {offersChoices && <EditChoices onChange={() => setOutdated(true)} onSubmit={choose} />}
        {!plan && <Loading label="Preparing a preview" />}
        {sending && <Loading label="Applying. A cluster's first pipeline can take a minute or two" />}
        {plan?.value && !sending && <Plan change={plan.value} draft={draft} />}
      </div>
      <footer>
        {failure && NEEDS_EMPTY_START.includes(failure.code) && (
          <button type="button" class="button" onClick={() => preview({ ...choices, start_empty: true })}>
            Preview with empty state
          </button>
        )}
        {failure && (
          <button type="button" class="button" onClick={() => preview(choices)}>
            Preview again
          </button>
        )}
        <button type="button" class="button" disabled={sending} onClick={onClose}>
          Cancel
        </button>
        <button
          type="button"
          class="button primary"
          disabled={!plan?.value || plan.value.action === "none" || isOutdated || sending || outcome !== null}
          onClick={apply}
        >
          Apply
        </button>
      </footer>
    </Dialog>
  );
}
