// The terminal emulator. It is as large as the rest of the page, so it is loaded on demand.

import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
import { ApiError, withQuery } from "../api/client";
import { connect } from "../api/stream";

/**
 * More output than this that is not drawn yet is dropped, so that a flood can't exhaust the tab.
 */
const BACKLOG_BYTES_MAX = 8 << 20;

/** Each is an id. A one-off task runs its own command instead of a shell. */
export type Target = { task: string } | { container: string } | { one_off: string };

/** Starts a shell in `element`, and returns the function that ends it. */
export function openShell(
  element: HTMLElement,
  target: Target,
  end: (result: ApiError | number | null) => void,
) {
  const { fontFamily, backgroundColor, color } = getComputedStyle(element);
  const terminal = new Terminal({
    fontFamily,
    fontSize: 13,
    theme: { background: backgroundColor, foreground: color },
    // A container must not send the user to an address that its text hides.
    linkHandler: { activate() {} },
  });
  const fit = new FitAddon();
  terminal.loadAddon(fit);
  terminal.open(element);
  fit.fit();
  // The shell needs Tab, so Shift+Tab moves the focus out of the terminal.
  terminal.attachCustomKeyEventHandler((event) => !(event.key === "Tab" && event.shiftKey));

  let backlog = 0;
  const query = { ...target, rows: terminal.rows, columns: terminal.cols };
  const socket = connect(withQuery("/ui/terminal", query), {
    open: () => terminal.focus(),
    data(bytes) {
      if (backlog > BACKLOG_BYTES_MAX) return;
      backlog += bytes.length;
      terminal.write(bytes, () => (backlog -= bytes.length));
    },
    end,
  });
  terminal.onData((Input) => socket.send({ Input }));
  terminal.onResize(({ rows, cols }) => socket.send({ Resize: { Rows: rows, Columns: cols } }));
  const observer = new ResizeObserver(() => fit.fit());
  observer.observe(element);
  return () => {
    observer.disconnect();
    socket.close();
    terminal.dispose();
  };
}
