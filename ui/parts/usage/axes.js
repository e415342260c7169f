// The ticks of a plot: round values, and round times of the browser's time zone.

const [SECOND, MINUTE, HOUR, DAY] = [1_000, 60_000, 3_600_000, 86_400_000];

/** The distances of ticks. Those below a day divide it. */
const DISTANCES = [
  ...[1, 5, 15, 30].map((seconds) => seconds * SECOND),
  ...[1, 2, 5, 10, 15, 30].map((minutes) => minutes * MINUTE),
  ...[1, 2, 3, 6, 12].map((hours) => hours * HOUR),
  ...[1, 2, 4, 7].map((days) => days * DAY),
];

/** As many labels fit on a phone. */
const TIMES_MAX = 5;
const VALUES_MAX = 4;

/** @param {number | Date} time */
const dayOf = (time) => new Date(time).toLocaleString("en-GB", { day: "numeric", month: "short" });

/**
 * @param {number} start
 * @param {number} end
 * @returns {{time: number, label: string}[]}
 */
export function timeTicks(start, end) {
  const distance = DISTANCES.find((own) => (end - start) / own <= TIMES_MAX) ?? Math.ceil((end - start) / TIMES_MAX / DAY) * DAY;
  const first = new Date(start);
  const sinceMidnight = first.getHours() * HOUR + first.getMinutes() * MINUTE + first.getSeconds() * SECOND;
  const ticks = new Map();
  // The fields of a local date keep the ticks round when daylight saving time begins or ends.
  for (let offset = Math.floor(sinceMidnight / distance) * distance; ; offset += distance) {
    const date = new Date(first.getFullYear(), first.getMonth(), first.getDate(), 0, 0, offset / SECOND);
    if (!(date.getTime() <= end)) break;
    const label = offset % DAY ? date.toLocaleTimeString("en-GB", { timeStyle: distance < MINUTE ? "medium" : "short" }) : dayOf(date);
    if (date.getTime() >= start) ticks.set(date.getTime(), label);
  }
  return [...ticks].map(([time, label]) => ({ time, label }));
}

/**
 * Whole values from 0 to at least `most`.
 * @param {number} most
 * @param {boolean} isBytes Bytes are round as powers of two.
 */
export function valueTicks(most, isBytes) {
  const least = Math.max(1, most / VALUES_MAX);
  const decade = 10 ** Math.floor(Math.log10(least));
  const distance = isBytes ? 2 ** Math.ceil(Math.log2(least)) : decade * ([1, 2, 5].find((factor) => factor * decade >= least) ?? 10);
  return Array.from({ length: Math.max(1, Math.ceil(most / distance)) + 1 }, (_, at) => at * distance);
}

/**
 * The local time of a step, such as `28 Dec, 14:05`.
 * @param {number} time
 * @param {number} step
 */
export const moment = (time, step) => `${dayOf(time)}, ${new Date(time).toLocaleTimeString("en-GB", { timeStyle: step < MINUTE ? "medium" : "short" })}`;
