// The inputs of the actions that have options.

import type { Action, GraphNode, LogLevel } from "../api/types";
import { Select } from "../components/controls";
import { plural, sentence } from "../format";

const LOG_LEVELS: LogLevel[] = ["default", "error", "warn", "info", "debug", "trace"];

interface OptionsProps<A> {
  action: A;
  nodes: GraphNode[];
  onChange: (action: Action) => void;
}

function RebalanceOptions({ action, nodes, onChange }: OptionsProps<Extract<Action, { action: "rebalance" }>>) {
  const resize = ({ component, executors }: GraphNode, input: HTMLInputElement) => {
    const others = Object.entries(action.parallelism ?? {}).filter(([name]) => name !== component);
    const changed = input.validity.valid && input.valueAsNumber !== executors;
    const own = changed ? [[component, input.valueAsNumber]] : [];
    onChange({ ...action, parallelism: Object.fromEntries([...others, ...own]) });
  };
  return (
    <>
      <fieldset>
        <legend>Executors per component</legend>
        <div class="fields">
          {nodes.map((node) => (
            <label key={node.component}>
              <span class="truncate">{node.component}</span>
              <span class="muted small">{plural(node.tasks, "task")}</span>
              <input
                type="number"
                required
                min={1}
                defaultValue={action.parallelism?.[node.component] ?? node.executors}
                onInput={(event) => resize(node, event.currentTarget)}
              />
            </label>
          ))}
        </div>
      </fieldset>
      <label class="badges">
        <input
          type="checkbox"
          checked={action.evenly}
          onChange={(event) => onChange({ ...action, evenly: event.currentTarget.checked })}
        />
        Spread each component's executors evenly over the workers
      </label>
    </>
  );
}

function KillOptions({ action, onChange }: OptionsProps<Extract<Action, { action: "kill" }>>) {
  const wait = ({ value, validity, valueAsNumber }: HTMLInputElement) =>
    onChange({ ...action, wait_ms: value && validity.valid ? valueAsNumber * 1000 : null });
  return (
    <div class="fields">
      <label>
        <span>Seconds to wait for in-flight rows</span>
        <input
          type="number"
          min={0}
          max={86_400}
          placeholder="Default"
          onInput={(event) => wait(event.currentTarget)}
        />
      </label>
    </div>
  );
}

function LogLevelOptions({ action, onChange }: OptionsProps<Extract<Action, { action: "log-level" }>>) {
  return (
    <Select
      label="Log level"
      value={action.level}
      options={LOG_LEVELS.map((level) => [level, sentence(level)])}
      onChange={(level) => onChange({ ...action, level: level as LogLevel })}
    />
  );
}

export function ActionOptions({ action, ...rest }: OptionsProps<Action>) {
  if (action.action === "rebalance") return <RebalanceOptions action={action} {...rest} />;
  if (action.action === "log-level") return <LogLevelOptions action={action} {...rest} />;
  return action.action === "kill" ? <KillOptions action={action} {...rest} /> : null;
}
