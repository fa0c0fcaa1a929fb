// Assigns operations to tracks, the horizontal strips of the timeline, so that none overlaps another.
//
// Operations are grouped by process, key or node (state.by). A group gets further tracks when its operations overlap.
// For fast drawing, each track is also cut into cells of time. A cell has one bit for each outcome that occurs in it.

const OK_BIT = 1 << OK;
const FAIL_BIT = 1 << FAIL;
const INFO_BIT = 1 << INFO;
const OWN_TRACK_MAX = 40; // up to this many clients get a track each; beyond that, tracks are reused
const CELLS_MAX = 65536; // in each track, over the whole run
const CELLS_MIN = 2048;
const BYTES_MAX = 8e6; // for the cells of all tracks
const WIDE = 4; // the width in pixels from which an operation is drawn as a box

const byNumber = new Intl.Collator("en", { numeric: true });

/** Sets state.tracks, and state.trackOf: for each row the number of its track, or -1 if the filter hides it. */
function buildTracks(state) {
  const { model, mask } = state;
  const { n, start, end } = model;
  const { groups, owners } = groupOperations(model, state.by);
  state.owners = owners;

  // Rows are in order of start time. Each takes the first track of its group that is free by then.
  const trackOf = new Int32Array(n).fill(-1);
  const tracks = [];
  const tracksOfGroup = [];
  for (let row = 0; row < n; row++) {
    if (!mask[row]) continue;
    const candidates = (tracksOfGroup[groups[row]] ??= []);
    let track = candidates[0];
    for (let nth = 1; track && track.until > start[row]; nth++) track = candidates[nth];
    if (!track) {
      track = { group: groups[row], nth: candidates.length, number: tracks.length, until: 0 };
      candidates.push(track);
      tracks.push(track);
    }
    track.until = end[row];
    trackOf[row] = track.number;
  }

  nameAndSortTracks(state, tracks);
  const places = new Int32Array(tracks.length); // by the number that a track got above
  tracks.forEach((track, place) => {
    places[track.number] = place;
  });
  for (let row = 0; row < n; row++) {
    if (trackOf[row] >= 0) trackOf[row] = places[trackOf[row]];
  }
  state.tracks = tracks;
  state.trackOf = trackOf;
  buildCells(state);
}

/** Labels the first track of each group. Pinned groups come first, and the others follow by name. */
function nameAndSortTracks(state, tracks) {
  const names = new Map(tracks.map((track) => [track.group, groupText(state, track.group)]));
  for (const track of tracks) track.name = track.nth ? "" : names.get(track.group);
  const rank = (track) => (state.pinned.has(names.get(track.group)) ? 0 : 1);
  const compareNames = (a, b) => byNumber.compare(names.get(a.group), names.get(b.group));
  tracks.sort((a, b) => rank(a) - rank(b) || compareNames(a, b) || a.group - b.group || a.nth - b.nth);
}

/**
 * Sets state.cells: the cells of all tracks over the whole run, at several levels, each half as fine as the one before.
 */
function buildCells(state) {
  const { model, tracks } = state;
  let width = CELLS_MAX;
  while (width > CELLS_MIN && tracks.length * width > BYTES_MAX) width /= 2;
  state.cells = [new Uint8Array(tracks.length * width)];
  markCells(state, model.first, model.last, width, state.cells[0], 0, tracks.length);
  for (; width > CELLS_MIN; width /= 2) {
    const fine = state.cells.at(-1);
    const coarse = new Uint8Array(fine.length / 2);
    for (let cell = 0; cell < coarse.length; cell++) coarse[cell] = fine[2 * cell] | fine[2 * cell + 1];
    state.cells.push(coarse);
  }
}

/** "k3", "n1", "p7"; or "p7 +2" for a group that two more clients used later. */
function groupText({ model, by, owners }, group) {
  if (by === "key") return nameText(model.keys, group) || "none";
  if (by === "node") return nameText(model.names, group) || "none";
  if (!owners) return clientText(model, group);
  const name = clientText(model, owners[group][0]);
  const others = owners[group].length - 1;
  return others ? `${name} +${others}` : name;
}

/**
 * Returns `groups`, the group of each row. If there are many clients, a new one joins the group of one that has ended,
 * and `owners` lists the clients of each group. Otherwise `owners` is null.
 */
function groupOperations(model, by) {
  if (by !== "process") return { groups: model[by], owners: null };
  const { n, process, start, end, names } = model;
  const firstStart = new Float64Array(names.length).fill(-1);
  const lastEnd = new Float64Array(names.length);
  const clients = [];
  for (let row = 0; row < n; row++) {
    const client = process[row];
    if (firstStart[client] < 0) {
      firstStart[client] = start[row];
      clients.push(client);
    }
    lastEnd[client] = end[row];
  }
  if (clients.length <= OWN_TRACK_MAX) return { groups: process, owners: null };

  const freeFrom = []; // by group
  const owners = [];
  const groupOfClient = new Int32Array(names.length);
  for (const client of clients) {
    let group = freeFrom.findIndex((moment) => moment < firstStart[client]);
    if (group < 0) group = freeFrom.length;
    freeFrom[group] = lastEnd[client];
    (owners[group] ??= []).push(client);
    groupOfClient[client] = group;
  }
  const groups = new Int32Array(n);
  for (let row = 0; row < n; row++) groups[row] = groupOfClient[process[row]];
  return { groups, owners };
}

/**
 * Marks the cells that operations cover between two moments. `cells` has `width` cells for each track from `top` to
 * before `bottom`. If the cells are the pixels of a frame, wide operations are not marked but returned, to be drawn as
 * boxes.
 */
function markCells(state, from, to, width, cells, top, bottom) {
  const { model, mask, trackOf } = state;
  const { start, end, status } = model;
  const scale = width / (to - from);
  const isFrame = cells !== state.cells[0];
  const boxes = [];
  visitRows(model, from, to, (row) => {
    const track = trackOf[row] - top;
    if (track < 0 || track >= bottom - top || !mask[row]) return;
    const left = (start[row] - from) * scale;
    const right = (end[row] - from) * scale;
    if (right < 0 || left > width) return;
    if (isFrame && right - left >= WIDE) {
      boxes.push(row);
      return;
    }
    const bit = 1 << Math.min(INFO, status[row]);
    const extra = isFrame && status[row] !== OK ? 1 : 0; // a second pixel, so that a single failure can be seen
    const last = Math.min(width - 1, Math.floor(right) + extra);
    for (let x = Math.max(0, Math.floor(left)); x <= last; x++) cells[track * width + x] |= bit;
  });
  return boxes;
}

/** The row in a track that is nearest to a moment, within a tolerance; -1 for none. A worse outcome wins a tie. */
function findNearestRow({ model, mask, trackOf }, track, moment, tolerance) {
  const { start, end, status } = model;
  let best = -1;
  let bestDistance = tolerance;
  visitRows(model, moment - tolerance, moment + tolerance, (row) => {
    if (trackOf[row] !== track || !mask[row]) return;
    const distance = Math.max(0, start[row] - moment, moment - end[row]);
    const winsTie = distance === bestDistance && (best < 0 || status[row] > status[best]);
    if (distance < bestDistance || winsTie) {
      best = row;
      bestDistance = distance;
    }
  });
  return best;
}
