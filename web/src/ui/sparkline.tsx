// A small chart without axes, which shows only a trend. The numbers stand beside it as text.

const HEIGHT = 100;

/** One bar for each of `values`. `marked` is the part of each value that is drawn in red. */
export function Sparkline({ values, marked = [] }: { values: number[]; marked?: number[] }) {
  const most = Math.max(1, ...values);
  // A value that is tiny beside the others must still be seen.
  const height = (value: number) => Math.max(8, (HEIGHT * value) / most);
  const bars = (all: number[]) =>
    all.map((it, step) => (it ? `M${step + 0.15} ${HEIGHT}v${-height(it)}h.7V${HEIGHT}z` : ""));
  return (
    <svg
      class="sparkline"
      viewBox={`0 0 ${values.length} ${HEIGHT}`}
      preserveAspectRatio="none"
      aria-hidden="true"
    >
      <path d={bars(values).join("")} />
      <path class="bad" d={bars(marked).join("")} />
    </svg>
  );
}
