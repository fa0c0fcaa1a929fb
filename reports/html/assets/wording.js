// Turns the model's numbers and operations into text. `brief` asks for a short form, where there is little room.

/** "1,234.5" */
const countText = (number) => String(+number.toFixed(3)).replace(/\B(?=(\d{3})+(?!\d))/g, ",");

/** "1.5 ms", for a time in microseconds. */
function durationText(us) {
  if (us < 0) return "unknown";
  if (us >= 1e6) return `${Number((us / 1e6).toPrecision(3))} s`;
  if (us >= 1e3) return `${Number((us / 1e3).toPrecision(3))} ms`;
  return `${Math.round(us)} µs`;
}

/** A length on the time axis, which counts events if the history has no times. */
function lengthText(model, length) {
  if (model.timed) return durationText(length);
  return length < 0 ? "unknown" : `${countText(length)} events`;
}

/** A moment, with enough digits to tell it from one that is `step` microseconds later. */
function momentText(model, moment, step = 1000) {
  if (!model.timed) return `event ${countText(Math.round(moment))}`;
  const digits = clamp(Math.ceil(6 - Math.log10(Math.max(1, step)) - 1e-9), 0, 6);
  return `${(moment / 1e6).toFixed(digits)} s`;
}

/** A moment as wall-clock time, for comparison with other logs; "" if the run's start is unknown. */
function wallText(model, moment) {
  if (typeof model.began_ms !== "number") return "";
  const date = new Date(model.began_ms + moment / 1000);
  return date.toISOString().replace("T", " ").replace("Z", " UTC");
}

/** A value as in the terminal: a plain word loses its quotes, and everything else stays JSON. */
function valueText(model, code, brief = false) {
  const text = model.values.at(code);
  if (text === "null") return nothingText(brief);
  const isPlainWord = /^"[\p{L}\p{N}_-]+"$/u.test(text);
  return isPlainWord ? text.slice(1, -1) : text;
}

/** The name of a key or a node; "" if the operation has none. */
function nameText(texts, code) {
  const text = texts.at(code);
  return text === "null" ? "" : text;
}

/** "p3" for the process 3. Other names stay as they are. */
function clientText(model, code) {
  const name = model.names.at(code);
  return /^\d+$/.test(name) ? `p${name}` : name;
}

const faultText = (fault) => (fault.proven ? fault.name : `${fault.name}, unverified`);

/** The steps of a transaction in words; null for anything else. */
function stepsText(text, brief = false) {
  try {
    return JSON.parse(text)
      .map((step) => stepText(step, brief))
      .join(", ");
  } catch {
    return null;
  }
}

/** "read x: 1", "read a to d: {}", "write 2 to y"; briefly, "r x: 1". */
function stepText([f, key, value], brief = false) {
  if (["poll", "delete", "rebalance"].includes(f)) return `${verbText(f, brief)} ${JSON.stringify(key) ?? ""}`;
  if (["r", "read", "rr", "rp"].includes(f)) {
    let subject = key;
    if (f === "rr") subject = key.join(" to "); // a range of keys
    if (f === "rp") subject = `all values ${key.join(" ")}`; // a predicate
    const answer = value === null ? nothingText(brief) : JSON.stringify(value);
    return `${verbText("read", brief)} ${subject}: ${answer}`;
  }
  const verb = verbText(f === "w" ? "write" : f, brief);
  return `${verb} ${JSON.stringify(value)} to ${key}`;
}

const verbText = (f, brief) => (brief && /^[a-z]+$/.test(f) ? f[0] : f);
const nothingText = (brief) => (brief ? "–" : "nothing");

/** "write 5", "read: nothing", "change 3 to 5"; briefly, "w 5", "r –", "3→5". */
function operationText(model, row, brief = false) {
  const f = model.fs.at(model.f[row]);
  const verb = verbText(f, brief);
  // These are codes of values; 0 stands for null.
  const argument = model.argument[row];
  const result = resultOf(model, row);
  const argumentText = argument ? valueText(model, argument, brief) : "";
  const resultText = model.status[row] === OK ? valueText(model, result, brief) : "";

  if (f === "txn") {
    const steps = resultText || argumentText;
    return stepsText(steps, brief) ?? `${verb} ${steps}`;
  }
  if (!argument) {
    if (!resultText) return f;
    return brief ? `${verb} ${resultText}` : `${verb}: ${resultText}`;
  }
  const pair = f === "cas" && /^\[([^,[\]{}]*),([^,[\]{}]*)\]$/.exec(argumentText);
  if (pair) {
    const expected = pair[1] === "null" ? nothingText(brief) : pair[1];
    return brief ? `${expected}→${pair[2]}` : `change ${expected} to ${pair[2]}`;
  }
  const hasOwnResult = resultText && result && result !== argument;
  return hasOwnResult ? `${verb} ${argumentText}: ${resultText}` : `${verb} ${argumentText}`;
}
