/** Returns a Map from each key to its items. Map.groupBy is too new for some supported browsers. */
export function grouped(items, keyOf) {
  const groups = new Map(items.map((item) => [keyOf(item), []]));
  for (const item of items) groups.get(keyOf(item)).push(item);
  return groups;
}
