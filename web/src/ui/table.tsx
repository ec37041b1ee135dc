// A table that sorts, filters, and draws only its first rows until more are asked for. On a phone
// each row wraps instead, so that no name has to break.

import type { ComponentChildren as Children } from "preact";
import { useState } from "preact/hooks";
import { naturally, number } from "../format";
import { Empty, type EmptyProps, Search, ShowMore } from "./layout";
import { None } from "./text";

const PAGE_ROWS = 50;

export interface Column<Row> {
  /** Empty for the column of buttons. */
  title: string;
  /** What the column is sorted and filtered by. Without `cell`, it is also what is shown. */
  value?(row: Row): string | number | undefined;
  cell?(row: Row): Children;
  /** `wide` is left out on a phone, and `number` is aligned to the right. */
  class?: "wide" | "number" | "wide number";
}

interface Props<Row> {
  rows: Row[];
  keyOf(row: Row): string | number;
  columns: (Column<NoInfer<Row>> | false)[];
  empty?: EmptyProps;
  /** The label of a field that filters the rows. */
  filter?: string;
}

const compare = (a: string | number = "", b: string | number = "") =>
  typeof a === "number" && typeof b === "number" ? a - b : naturally(`${a}`, `${b}`);

export function Table<Row>({ rows, keyOf, empty, filter, ...props }: Props<Row>) {
  const [text, setText] = useState("");
  const [order, setOrder] = useState({ title: "", sign: 1 });
  const [limit, setLimit] = useState(PAGE_ROWS);
  if (!rows.length) return empty && <Empty {...empty} />;

  const columns = props.columns.filter((it) => it !== false);
  const matches = (row: Row) =>
    columns.some((it) => `${it.value?.(row) ?? ""}`.toLowerCase().includes(text.toLowerCase()));
  const shown = text ? rows.filter(matches) : [...rows];
  const sortKey = columns.find((it) => it.title === order.title)?.value;
  if (sortKey) shown.sort((a, b) => order.sign * compare(sortKey(a), sortKey(b)));

  const heading = ({ title, value, class: kind }: Column<Row>) => {
    const sorted = title === order.title && !!value;
    const sort = () => setOrder({ title, sign: sorted ? -order.sign : 1 });
    const direction = order.sign > 0 ? "ascending" : "descending";
    return (
      <th class={kind} aria-sort={sorted ? direction : undefined}>
        {value ? <button onClick={sort}>{title}</button> : title}
        {!title && <span class="unseen">Actions</span>}
      </th>
    );
  };
  const cell = (row: Row, { title, cell, value, class: kind }: Column<Row>) => {
    const content = (cell ?? value)?.(row);
    return (
      <td
        class={`${title ? (kind ?? "") : "buttons"} ${content ? "" : "blank"}`}
        data-title={title}
      >
        {content || (title && <None />)}
      </td>
    );
  };
  return (
    <>
      {filter && (
        <div class="toolbar">
          <Search label={filter} value={text} onInput={setText} />
          <span class="muted">
            {text && `${number(shown.length)} of `}
            {number(rows.length)}
          </span>
        </div>
      )}
      <table class="rows">
        <thead>
          <tr>{columns.map(heading)}</tr>
        </thead>
        <tbody>
          {shown.slice(0, limit).map((row) => (
            <tr key={keyOf(row)}>{columns.map((column) => cell(row, column))}</tr>
          ))}
        </tbody>
      </table>
      {!shown.length && <Empty icon="search" title="Nothing matches" />}
      <ShowMore total={shown.length} limit={limit} onMore={setLimit} />
    </>
  );
}
