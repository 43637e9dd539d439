// The requests of the pipeline editor.

import { useEffect, useRef, useState } from "preact/hooks";
import { apiUrl, type Result, request } from "../../api/http";
import type { Pipeline, PipelineCheck, PipelineRequest } from "../../api/types";

/** A little more than the server's deadline. */
const TIMEOUT_MS = 130_000;

export function send<T>(call: "check" | "plan" | "apply", body: PipelineRequest): Promise<Result<T>> {
  return request<T>("POST", apiUrl(["pipelines", call]), body, { timeoutMs: TIMEOUT_MS });
}

/** Loads a pipeline's current version once, so that nothing replaces the text that is being edited. */
export function usePipeline(name: string): Result<Pipeline> | null {
  const [result, setResult] = useState<Result<Pipeline> | null>(null);
  useEffect(() => {
    request<Pipeline>("GET", apiUrl(["topologies", name, "pipeline"]), undefined, { verbatim: true }).then(setResult);
  }, [name]);
  return result;
}

type Checked = Result<PipelineCheck> & { draft: PipelineRequest };

/** Returns the latest check with its draft. Each check starts a process on the leader, so only one runs at a time. */
export function useCheck(draft: PipelineRequest): Checked | null {
  const [checked, setChecked] = useState<Checked | null>(null);
  const running = useRef(false);
  useEffect(() => {
    if (running.current || checked?.draft === draft || !draft.text?.trim()) return;
    running.current = true;
    send<PipelineCheck>("check", draft).then((result) => {
      running.current = false;
      setChecked({ ...result, draft });
    });
  }, [draft, checked]);
  return checked;
}
