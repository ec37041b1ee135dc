// Compose files: an editor, and the difference of two.

import { structuredPatch } from "diff";
import { useMemo } from "preact/hooks";

/** A comparison that takes longer is given up, so that two large files can't freeze the page. */
const DIFF_MS_MAX = 500;

function highlighted(line: string) {
  if (line.trimStart().startsWith("#")) return <span class="muted">{line}</span>;
  const [, indent, key, rest] = /^( *(?:- )?)([\w./-]+)(:(?: .*)?)$/.exec(line) ?? [];
  return key ? [indent, <span class="key">{key}</span>, rest] : line;
}

/** The text area is transparent, and lies exactly over the coloured lines. */
export const Editor = (props: { text: string; onInput?: (text: string) => void }) => (
  <div class="editor">
    <div aria-hidden="true">
      {props.text.split("\n").map((line) => (
        <div>{highlighted(line)}</div>
      ))}
    </div>
    <textarea
      aria-label="Compose file"
      value={props.text}
      readOnly={!props.onInput}
      spellcheck={false}
      autocapitalize="off"
      onInput={(event) => props.onInput?.(event.currentTarget.value)}
    />
  </div>
);

export const DiffLine = ({ line }: { line: string }) => (
  <div class={{ "+": "added", "-": "removed" }[line.charAt(0)]}>{line}</div>
);

export function FileDiff({ before, after }: { before: string; after: string }) {
  const hunks = useMemo(() => {
    const [old, next] = [before, after].map((text) => text && `${text.trimEnd()}\n`);
    const limits = { context: 3, timeout: DIFF_MS_MAX };
    return structuredPatch("", "", old ?? "", next ?? "", "", "", limits)?.hunks;
  }, [before, after]);
  if (!hunks) return <p class="muted">The files differ too much to compare them.</p>;
  if (!hunks.length) return <p class="muted">The file is unchanged.</p>;
  return (
    <div class="diff">
      {hunks.map((hunk) => [
        <div class="muted">Line {hunk.newStart}</div>,
        hunk.lines.map((line) => <DiffLine line={line} />),
      ])}
    </div>
  );
}
