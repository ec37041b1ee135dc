// The browser's own dialog, which keeps the focus inside, closes on Escape, and gives the focus
// back.

import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";

interface Props {
  label: string;
  onClose(): void;
  children: ComponentChildren;
}

export function Modal({ label, onClose, children }: Props) {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const element = dialog.current;
    element?.showModal();
    return () => element?.close();
  }, []);
  // The event also comes after this dialog was replaced by another, which must stay open.
  const closed = () => dialog.current?.isConnected && onClose();
  return (
    <dialog ref={dialog} aria-label={label} onClose={closed}>
      {children}
    </dialog>
  );
}
