// Numbers, times and bytes as text. Bytes are kept in strings with one character for each byte, as `atob` returns them.

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB"];
const ESCAPES = new Map([["\n", "\\n"], ["\r", "\\r"], ["\t", "\\t"]]);
/** Characters that can't be seen, look like a space, or change the text around them. */
const UNPRINTABLE = /(?! )[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}]/u;
const UTF8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const JSON_TOKEN = /"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:"]+/g;
/** Deeper levels of JSON are not indented further, or a short value could become a huge text. */
const INDENTS_MAX = 20;

/** What stands for a figure that is not known. */
export const UNKNOWN = "–";

export function count(number) {
  if (number === undefined || number === null) return UNKNOWN;
  return number.toLocaleString("en", number < 10 ? { maximumSignificantDigits: 2 } : { maximumFractionDigits: 0 });
}

export const many = (number, what) => `${count(number)} ${what}${number === 1 ? "" : "s"}`;

export function size(bytes) {
  if (bytes === undefined || bytes === null) return UNKNOWN;
  const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), UNITS.length - 1);
  const scaled = bytes / 1024 ** power;
  return `${scaled.toFixed(power && scaled < 100 ? 1 : 0)} ${UNITS[power]}`;
}

export function duration(ms) {
  if (ms === undefined || ms === null) return UNKNOWN;
  const [unit, length] = [["d", 86_400_000], ["h", 3_600_000], ["min", 60_000]].find(([, it]) => ms >= 2 * it) ?? ["s", 1000];
  return `${Math.floor(ms / length).toLocaleString("en")} ${unit}`;
}

/** A time in the browser's zone, with its date unless that is today. */
export function clock(unixMs) {
  const date = new Date(unixMs);
  if (Number.isNaN(date.getTime())) return String(unixMs);
  const time = date.toLocaleTimeString("en-GB");
  return date.toDateString() === new Date().toDateString() ? time : `${date.toLocaleDateString("sv")} ${time}`;
}

export const byName = (one, other) => one.localeCompare(other, "en", { numeric: true });

export const encode = (text) => Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join("");

/** The text of some bytes; undefined if they are not UTF-8. */
export function decode(bytes) {
  try {
    return UTF8.decode(Uint8Array.from(bytes, (byte) => byte.charCodeAt(0)));
  } catch {
    return undefined;
  }
}

/** The bytes that a user has typed. `\xff` stands for one byte. */
export const typed = (text) => encode(text).replace(/\\x([0-9a-f]{2})/gi, (_, hex) => String.fromCharCode(parseInt(hex, 16)));

const hex = (byte) => byte.charCodeAt(0).toString(16).padStart(2, "0");

/** The reverse of `typed`. */
export const typeable = (bytes) => bytes.replace(/[^ -[\]-~]/g, (byte) => `\\x${hex(byte)}`);

/** Splits bytes into runs of plain text and of escapes, up to about `lengthMax` characters. `isCut` says whether bytes are left. */
export function runs(bytes, lengthMax, keepsLines) {
  const found = [];
  let at = 0;
  for (let length = 0; at < bytes.length && length < lengthMax;) {
    const { text, isEscape, taken } = firstCharacter(bytes.slice(at, at + 4), keepsLines);
    if (found.at(-1)?.isEscape === isEscape) found.at(-1).text += text;
    else found.push({ text, isEscape });
    at += taken;
    length += text.length;
  }
  return { found, isCut: at < bytes.length };
}

function firstCharacter(bytes, keepsLines) {
  const taken = 1 + [0xc0, 0xe0, 0xf0].filter((lead) => bytes.charCodeAt(0) >= lead).length;
  const character = bytes.charCodeAt(0) < 0x80 ? bytes[0] : decode(bytes.slice(0, taken));
  if (character === undefined) return { text: `\\x${hex(bytes)}`, isEscape: true, taken: 1 };
  const isPlain = !UNPRINTABLE.test(character) || (keepsLines && "\n\t".includes(character));
  if (isPlain) return { text: character, isEscape: false, taken };
  const code = character.codePointAt(0);
  const escaped = code < 0x80 ? `\\x${hex(character)}` : `\\u{${code.toString(16)}}`;
  return { text: ESCAPES.get(character) ?? escaped, isEscape: true, taken };
}

/** Lines of `width` bytes, each with its offset. */
export function hexDump(bytes, offset, width) {
  const lines = [];
  for (let at = 0; at < bytes.length; at += width) {
    const line = bytes.slice(at, at + width);
    const digits = Array.from(line, hex).join(" ").padEnd(3 * width);
    lines.push(`${(offset + at).toString(16).padStart(6, "0")}  ${digits} ${line.replace(/[^ -~]/g, "·")}`);
  }
  return lines.join("\n");
}

/** A JSON object or array with indents; undefined for other bytes. The tokens are copied, so long numbers keep their digits. */
export function indentedJson(bytes) {
  try {
    if (!/^\s*[{[]/.test(bytes) || JSON.parse(decode(bytes)) === null) return undefined;
  } catch {
    return undefined;
  }
  let depth = 0;
  const newLine = (change) => `\n${"  ".repeat(Math.min(depth += change, INDENTS_MAX))}`;
  return bytes.match(JSON_TOKEN).map((token) => {
    if (token === "{" || token === "[") return token + newLine(1);
    if (token === "}" || token === "]") return newLine(-1) + token;
    if (token === ",") return token + newLine(0);
    return token === ":" ? ": " : token;
  }).join("");
}
