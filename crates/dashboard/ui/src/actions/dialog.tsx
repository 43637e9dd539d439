// Previews an action and applies it after confirmation.

import { useEffect, useState } from "preact/hooks";
import { apiUrl, type Result, request } from "../api/http";
import type { Action, ActionRequest, Done, Failure, GraphNode, Preview } from "../api/types";
import { Dialog, IconButton, Snippet, useDebounced } from "../components/controls";
import { Loading } from "../components/layout";
import { Concerns, FailureNotice, Message, Notice } from "../components/notice";
import { plural, sentence } from "../format";
import { Moves } from "./moves";
import { ActionOptions } from "./options";

export const VERBS: Record<Action["action"], string> = {
  activate: "Activate",
  deactivate: "Deactivate",
  rebalance: "Rebalance",
  rollback: "Roll back",
  kill: "Kill",
  restart: "Restart",
  "log-level": "Set log level",
  drain: "Drain",
  undrain: "Undrain",
};

export interface Proposal {
  action: Action;
  /** The components that a rebalance can resize. */
  nodes: GraphNode[];
}

/** The costs and problems that a plan predicts. */
export function Effects({ effects, concerns, unplaced }: Pick<Preview, "effects" | "concerns" | "unplaced">) {
  return (
    <>
      {effects.length > 0 && (
        <ul class="effects">
          {effects.map((effect) => (
            <li key={effect}>
              <Message text={effect} />
            </li>
          ))}
        </ul>
      )}
      <Concerns concerns={concerns} />
      {unplaced.length > 0 && (
        <Notice tone="red" title={`${plural(unplaced.length, "executor")} would have no slot`}>
          <Message text={sentence(unplaced[0]?.reason?.cause ?? "")} />
        </Notice>
      )}
    </>
  );
}

function PreviewDetails({ preview, action }: { preview: Preview; action: Action }) {
  const { summary, moves, command } = preview;
  return (
    <>
      <p class="strong">
        <Message text={summary} />
      </p>
      <Effects {...preview} />
      {moves.length === 0 && ["rebalance", "drain"].includes(action.action) && (
        <p class="muted">No executor would move.</p>
      )}
      {moves.length > 0 && <Moves moves={moves} />}
      <Snippet text={command} />
    </>
  );
}

/** Returns the latest preview, and whether it is that of `action` as it is now. */
function usePreview(action: Action): [Result<Preview> | undefined, boolean] {
  const [loaded, setLoaded] = useState<{ action: Action; result: Result<Preview> } | null>(null);
  const settled = useDebounced(action);
  useEffect(() => {
    let wanted = true;
    request<Preview>("POST", apiUrl(["actions", "preview"]), settled).then((result) => {
      if (wanted) setLoaded({ action: settled, result });
    });
    return () => {
      wanted = false;
    };
  }, [settled]);
  return [loaded?.result, loaded?.action === action];
}

interface ActionDialogProps {
  proposal: Proposal;
  onDone: (done: Done) => void;
  onClose: () => void;
}

export function ActionDialog({ proposal, onDone, onClose }: ActionDialogProps) {
  const [action, setAction] = useState(proposal.action);
  const [preview, current] = usePreview(action);
  const [sending, setSending] = useState(false);
  const [refusal, setRefusal] = useState<Failure | null>(null);
  const verb = VERBS[action.action];
  const title = `${verb}${action.action === "log-level" ? " of" : ""} ${"worker" in action ? action.worker : action.topology}`;
  const failure = refusal ?? preview?.failure;

  const change = (next: Action) => {
    setRefusal(null);
    setAction(next);
  };
  const confirm = async (event: Event) => {
    event.preventDefault();
    if (!preview?.value) return;
    const { request_id, expected_revision } = preview.value;
    setSending(true);
    const body: ActionRequest = { action, request_id, expected_revision };
    const result = await request<Done>("POST", apiUrl(["actions"]), body);
    setSending(false);
    if (result.failure) setRefusal(result.failure);
    else onDone(result.value);
  };

  return (
    <Dialog label={title} onClose={onClose}>
      <div class="dialog-header">
        <h2>{title}</h2>
        <IconButton icon="close" label="Close" onClick={onClose} />
      </div>
      <form onSubmit={confirm}>
        <div class="dialog-body">
          <ActionOptions action={action} nodes={proposal.nodes} onChange={change} />
          {!preview && <Loading label="Preparing a preview" />}
          {preview?.value && <PreviewDetails preview={preview.value} action={action} />}
          <FailureNotice failure={failure} />
        </div>
        <footer>
          {failure && (
            <button type="button" class="button" onClick={() => change({ ...action })}>
              Preview again
            </button>
          )}
          <button type="button" class="button" onClick={onClose}>
            Cancel
          </button>
          <button
            type="submit"
            class={action.action === "kill" ? "button danger" : "button primary"}
            disabled={!current || !preview?.value || sending}
          >
            {verb}
          </button>
        </footer>
      </form>
    </Dialog>
  );
}
