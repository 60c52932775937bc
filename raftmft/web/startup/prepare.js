// The first step of the bundle. The page may be of any version, so the bundle brings its own root element and styles.

function preparePage(rootId, styles) {
  document.body.replaceChildren(Object.assign(document.createElement("div"), { id: rootId }));
  document.adoptedStyleSheets = styles.map((text) => {
    const sheet = new CSSStyleSheet();
    sheet.replaceSync(text);
    return sheet;
  });
}
