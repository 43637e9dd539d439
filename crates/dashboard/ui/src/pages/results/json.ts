// Splits JSON without parsing its numbers, which `JSON.parse` would round.

export interface Split {
  /** The source text of an array's items, or of an object's keys and values in turn. */
  parts: string[];
  /** The start of the part in which the text was cut off. It is empty if the text is complete. */
  rest: string;
}

/** Returns the index of the quote that ends the string at `start`, or an index past the end of the text. */
function endOfString(json: string, start: number): number {
  let index = start + 1;
  while (index < json.length && json[index] !== '"') {
    index += json[index] === "\\" ? 2 : 1;
  }
  return index;
}

/** Splits an array or object, which may be cut off at any place. */
export function splitJson(json: string): Split {
  const parts: string[] = [];
  let start = 1;
  let depth = 0;

  for (let index = start; index < json.length; index++) {
    const character = json[index];
    if (character === '"') {
      index = endOfString(json, index);
    } else if (character === "[" || character === "{") {
      depth++;
    } else if (character === "]" || character === "}") {
      depth--;
    } else if (depth === 0 && (character === "," || character === ":")) {
      parts.push(json.slice(start, index).trim());
      start = index + 1;
    }

    if (depth < 0) {
      const last = json.slice(start, index).trim();
      return { parts: last ? [...parts, last] : parts, rest: "" };
    }
  }
  return { parts, rest: json.slice(start).trim() };
}

/** Returns the source text of an object's values by their keys. The last value may be cut off. */
export function membersOf(json: string): Map<string, string> {
  const { parts, rest } = splitJson(json);
  const members = new Map<string, string>();
  for (const [index, part] of parts.entries()) {
    if (index % 2 === 0) members.set(JSON.parse(part), parts[index + 1] ?? rest);
  }
  return members;
}
