// The filter is a list of words, all of which must match. `|` means or, `!` means not, and quotes keep spaces.
// Every word becomes a test of a row. A test of texts looks at each distinct text once, and then only compares codes.

const TOKENS = ["p", "k", "n", "f", "s", "v", "err", "t", "lat", "during", "i", "is", "anomaly", "with"];
const WITH = "with:"; // the prefix for operations that are kept whatever the other words say

/** Splits a filter at the spaces outside quotes. */
function splitFilter(text) {
  return text.match(/(?:[^\s"]|"[^"]*"?)+/g) ?? [];
}

/** Compiles a filter into a predicate on rows. Throws an Error that says what is wrong with it. */
function compileFilter(model, text) {
  const restored = new Set(listRestoredIndices(text).map(Number));
  const tests = [];
  for (const token of splitFilter(text)) {
    if (token.startsWith(WITH)) continue;
    if (token.startsWith("!") && token.length > 1) {
      const test = compileToken(model, token.slice(1));
      tests.push((row) => !test(row));
    } else {
      tests.push(compileToken(model, token));
    }
  }
  return (row) => tests.every((test) => test(row)) || restored.has(model.index[row]);
}

/** The indices that follow "with:" in a filter, as strings. */
function listRestoredIndices(text) {
  const tokens = splitFilter(text).filter((token) => token.startsWith(WITH));
  return tokens.flatMap((token) => token.slice(WITH.length).split("|")).filter(Boolean);
}

/** Splits at each `|` outside quotes, that is, with an even number of quotes after it. Drops the quotes. */
function splitAlternatives(text) {
  const parts = text.split(/\|(?=(?:[^"]*"[^"]*")*[^"]*$)/);
  return parts.map((part) => part.replaceAll('"', "")).filter((part) => part !== "");
}

function compileToken(model, token) {
  const [, name, rest] = /^([a-z]+):(.*)$/s.exec(token) ?? [];
  const wanted = splitAlternatives(rest ?? token);
  if (name !== undefined && !TOKENS.includes(name)) {
    const known = TOKENS.map((prefix) => `${prefix}:`).join(" ");
    throw new Error(`There is no “${name}:”. There is ${known}`);
  }
  if (!wanted.length) return () => true; // the user is still typing
  const isWanted = (text) => wanted.includes(text);
  switch (name) {
    case "p":
      return byCode(model.process, model.names, (text) => isWanted(text) || isWanted(`p${text}`));
    case "n":
      return byCode(model.node, model.names, isWanted);
    case "k":
      return byCode(model.key, model.keys, isWanted);
    case "f":
      return byCode(model.f, model.fs, isWanted);
    case "s":
      return (row) => isWanted(SHORT[model.status[row]]) || isWanted(OUTCOMES[model.status[row]]);
    case "err":
      return byCode(model.error, model.errors, containsAny(wanted));
    case "v":
      return anyOf([byCode(model.argument, model.values, containsAny(wanted)), byResult(model, containsAny(wanted))]);
    case "t":
      return anyOf(wanted.map((part) => byTime(model, part)));
    case "lat":
      return anyOf(wanted.map((part) => byLatency(model, part)));
    case "during":
      return byFault(model, wanted);
    case "i":
      return (row) => isWanted(String(model.index[row]));
    case "is":
      if (!isWanted("anomaly")) throw new Error("is: knows only “anomaly”");
      return (row) => model.anomalyOf.has(row);
    case "anomaly":
      return byAnomaly(model, wanted);
    default:
      return byAnyText(model, wanted);
  }
}

const anyOf = (tests) => (row) => tests.some((test) => test(row));
const containsAny = (wanted) => (text) => wanted.some((part) => text.toLowerCase().includes(part.toLowerCase()));

/** Tests the text that a column's code stands for. */
function byCode(codes, texts, matches) {
  const table = Uint8Array.from({ length: texts.length }, (_, code) => (matches(texts.at(code)) ? 1 : 0));
  return (row) => table[codes[row]] === 1;
}

/** Like byCode, for the result. It skips a result that equals the argument, which was tested already. */
function byResult(model, matches) {
  const codes = model.result.map((code) => Math.max(0, code - 1));
  const test = byCode(codes, model.values, matches);
  return (row) => model.result[row] > 0 && test(row);
}

function byTime(model, part) {
  const range = /^(\d*\.?\d*)\.\.(\d*\.?\d*)$/.exec(part);
  if (!range) throw new Error("t: needs a span of seconds, such as t:4.2..9");
  const from = range[1] ? Number(range[1]) * unitOf(model) : -Infinity;
  const to = range[2] ? Number(range[2]) * unitOf(model) : Infinity;
  return (row) => model.start[row] <= to && model.end[row] >= from;
}

function byLatency(model, part) {
  const match = /^([<>]=?)(\d+\.?\d*)(us|µs|ms|s)?$/.exec(part);
  if (!match) throw new Error("lat: needs a bound, such as lat:>50ms");
  const [, comparison, number, unit = "ms"] = match;
  const bound = Number(number) * { us: 1, µs: 1, ms: 1e3, s: 1e6 }[unit];
  if (comparison.startsWith(">")) return (row) => model.took[row] >= bound;
  return (row) => model.took[row] >= 0 && model.took[row] <= bound;
}

/** Operations during these faults, given by kind, by id or by a part of the name. */
function byFault(model, wanted) {
  const names = (part, fault) => fault.kind === part || fault.id === part || fault.name.includes(part);
  const faults = model.faults.filter((fault) => wanted.some((part) => names(part, fault)));
  return (row) => faults.some((fault) => isActiveBetween(fault, model.start[row], model.end[row]));
}

/** Operations of these anomalies, given by number or by a part of the name or the guarantee. */
function byAnomaly(model, wanted) {
  function names(part, anomaly) {
    if (/^\d+$/.test(part)) return String(anomaly.number) === part;
    return `${anomaly.name} ${anomaly.guarantee}`.includes(part);
  }
  const anomalies = model.allAnomalies.filter((anomaly) => wanted.some((part) => names(part, anomaly)));
  const rows = new Set(anomalies.flatMap((anomaly) => anomaly.rows));
  return (row) => rows.has(row);
}

/** A word without a prefix may match any text of an operation. */
function byAnyText(model, wanted) {
  const matches = containsAny(wanted);
  const { names, keys, fs, values, errors } = model;
  return anyOf([
    byCode(model.f, fs, matches),
    byCode(model.key, keys, matches),
    byCode(model.argument, values, matches),
    byResult(model, matches),
    byCode(model.error, errors, matches),
    byCode(model.node, names, matches),
    byCode(model.process, names, (word) => matches(/^\d+$/.test(word) ? `p${word}` : word)),
  ]);
}

/** The completions for the filter box: the names in this history. */
function listSuggestions(model) {
  function listMostFrequent(prefix, codes, texts, limit) {
    const counts = new Float64Array(texts.length);
    for (let row = 0; row < model.n; row++) counts[codes[row]]++;
    const used = [...counts.keys()].filter((code) => counts[code] && nameText(texts, code));
    used.sort((a, b) => counts[b] - counts[a]);
    return used
      .slice(0, limit)
      .map((code) => ({ value: formatToken(prefix, texts.at(code)), label: countText(counts[code]) }));
  }
  const anomalyNames = [...new Set(model.allAnomalies.map((anomaly) => anomaly.name))];
  return [
    ...listMostFrequent("f", model.f, model.fs, 10),
    ...listMostFrequent("err", model.error, model.errors, 10),
    ...listMostFrequent("n", model.node, model.names, 10),
    ...anomalyNames.map((name) => ({ value: formatToken("anomaly", name), label: "anomaly" })),
    ...listFaultKinds(model).map((kind) => ({ value: formatToken("during", kind), label: "fault" })),
    ...listMostFrequent("k", model.key, model.keys, 20),
    ...listMostFrequent("p", model.process, model.names, 20),
  ];
}

/** The word of a filter for one text, which is quoted if necessary. */
function formatToken(name, text) {
  if (/[\s|"]/.test(text)) return `${name}:"${text.replaceAll('"', "")}"`;
  return `${name}:${text}`;
}
