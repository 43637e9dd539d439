// The ways to apply an edit that does not fit the pipeline's state. They match the flags that the refusal names.

import { useState } from "preact/hooks";
import type { PipelineRequest } from "../../api/types";

export type Choices = Pick<
  PipelineRequest,
  "rebuild" | "since_ms" | "delete_stale" | "from_now_on" | "reset" | "start_empty"
>;

interface ChoicesProps {
  /** Called when an input changes, which outdates the preview. */
  onChange: () => void;
  onSubmit: (choices: Choices) => void;
}

export function EditChoices({ onChange, onSubmit }: ChoicesProps) {
  const [rebuild, setRebuild] = useState(false);
  const [deleteStale, setDeleteStale] = useState(false);
  const [fromNowOn, setFromNowOn] = useState(false);
  const [since, setSince] = useState("");
  const [reset, setReset] = useState("");

  const submit = (event: Event) => {
    event.preventDefault();
    onSubmit({
      rebuild,
      since_ms: rebuild && since ? new Date(since).getTime() : null,
      delete_stale: rebuild && deleteStale,
      from_now_on: !rebuild && fromNowOn,
      reset: reset.split(/[\s,]+/).filter(Boolean),
    });
  };

  return (
    <form onSubmit={submit} onInput={onChange}>
      <fieldset class="edit-choices">
        <legend>How to apply this edit</legend>
        <label>
          <input type="checkbox" checked={rebuild} onInput={(event) => setRebuild(event.currentTarget.checked)} />
          Rebuild the results from the history <code>--rebuild</code>
        </label>
        {rebuild && (
          <>
            <label>
              <input
                type="checkbox"
                checked={deleteStale}
                onInput={(event) => setDeleteStale(event.currentTarget.checked)}
              />
              Delete the targets' keys that the new results lack <code>--delete-stale</code>
            </label>
            <label>
              Replay Kafka topics only from <code>--since</code>
              <input type="datetime-local" value={since} onInput={(event) => setSince(event.currentTarget.value)} />
            </label>
          </>
        )}
        {!rebuild && (
          <label>
            <input type="checkbox" checked={fromNowOn} onInput={(event) => setFromNowOn(event.currentTarget.checked)} />
            Keep the results so far, and apply it only to later rows <code>--from-now-on</code>
          </label>
        )}
        <label>
          Components to start empty <code>--reset</code>
          <input type="text" value={reset} onInput={(event) => setReset(event.currentTarget.value)} />
        </label>
        <button type="submit" class="button">
          Preview with these choices
        </button>
      </fieldset>
    </form>
  );
}
