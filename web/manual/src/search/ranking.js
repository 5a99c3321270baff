// Replaces the engine behind mdBook's search box, whose index omits Chinese and lets short reference entries outrank
// the guides. mdBook's index file also contains the text of every section, which this script ranks with a BM25 variant.
//
// COMPAT(mdBook, 0.5.2): depends on the layout of `window.search`, two element IDs and the call to
// `elasticlunr.Index.load`. The browser test in tests/console/manual.rs exercises them.
(() => {
  "use strict";

  // Weights of a match in each field. A match in the body is worth less than 1, however often it is repeated.
  const HEADING_WEIGHT = 1;
  const CHAPTER_WEIGHT = 0.6;
  // Weights relative to an exact match of one query word.
  const SYNONYM_WEIGHT = 0.8;
  const PREFIX_WEIGHT = 0.3;
  const PAIR_WEIGHT = 0.6;
  // Pages that mention every subject, but explain none of them step by step.
  const LOOKUP_PAGES = /^(reference\/|glossary\.|index\.)/;
  const LOOKUP_WEIGHT = 0.45;
  // Applies to Chinese chapters if the query contains no Chinese.
  const TRANSLATION_WEIGHT = 0.2;
  // Applies once per better result from the same chapter, so that one chapter cannot fill the list.
  const REPEAT_WEIGHT = 0.6;
  // The usual BM25 parameters for term frequency saturation and length normalization.
  const K1 = 1.2;
  const B = 0.75;
  // Keeps the rows of a long table, such as the list of XEPs, findable.
  const MAX_RELATIVE_LENGTH = 2;
  // Characters shown on either side of a Chinese match.
  const EXCERPT_RADIUS = 50;

  const HAN = /\p{Script=Han}/u;
  const STOP_WORDS = new Set(
    "a an and are at do for from guide how i in is mod my of on or the to what with your".split(" "),
  );

  // A capturing listener runs before mdBook's own `onload` handler, which loads the index.
  document.addEventListener(
    "load",
    ({ target }) => {
      if (target.id === "mdbook-search-index") elasticlunr.Index.load = () => new Index(window.search);
    },
    { capture: true },
  );

  // mdBook only listens for `keyup`, which misses text that is pasted or picked from an IME with the mouse.
  document.addEventListener("input", ({ target }) => {
    if (target.id === "mdbook-searchbar") target.dispatchEvent(new Event("keyup"));
  });

  class Index {
    constructor({ index, doc_urls }) {
      const pages = doc_urls.map((url) => url.split("#")[0]);
      this.sections = pages.map((page, ref) => {
        const doc = index.documentStore.docs[ref];
        const chapter = doc.breadcrumbs.split(" » ")[0];
        // A chapter's first section also answers to the chapter's name in the sidebar.
        const heading = page === pages[ref - 1] ? doc.title : doc.breadcrumbs;
        return { ref, doc, page, chapter: normalize(chapter), heading: normalize(heading), body: normalize(doc.body) };
      });
      const guides = this.sections.filter(({ page }) => !LOOKUP_PAGES.test(page));
      this.averageLength = sum(guides.map(({ body }) => body.length)) / guides.length;
      this.synonyms = SEARCH_SYNONYMS.map((row) => row.map(normalize));
    }

    // Returns the sections that match any term, best first, in the format that mdBook renders.
    search(query) {
      const terms = this.parse(query);
      const termScores = terms.map((term) => this.score(term));
      const pairScores = terms.slice(1).map((term, i) => this.score(adjacent(terms[i], term)));

      const results = this.sections.flatMap((section, i) => {
        const words = sum(termScores.map((scores) => scores[i]));
        if (words === 0) return [];

        const pairs = sum(pairScores.map((scores) => scores[i]));
        return { ...section, score: (words + PAIR_WEIGHT * pairs) * sectionWeight(section, query) };
      });
      return diversify(results).map(({ ref, doc }) => ({ ref, doc: { ...doc, body: excerpt(doc.body, query) } }));
    }

    // Splits a query into terms. A term is a list of alternative substrings of normalized text, each with a weight.
    parse(query) {
      const phrases = this.synonyms.flat().sort((a, b) => b.length - a.length);
      const terms = [];
      let rest = normalize(query);
      while (rest.trim() !== "") {
        const text = phrases.find((phrase) => rest.startsWith(phrase)) ?? rest.match(/^ \S+ /)[0];
        rest = rest.slice(text.length - 1);
        if (STOP_WORDS.has(text.trim())) continue;

        const synonyms = this.synonyms.filter((row) => row.includes(text)).flat();
        terms.push([
          { text, weight: 1 },
          { text: text.trimEnd(), weight: PREFIX_WEIGHT },
          ...synonyms.map((synonym) => ({ text: synonym, weight: SYNONYM_WEIGHT })),
        ]);
      }
      return terms;
    }

    // Returns the term's score for every section.
    score(term) {
      const scores = this.sections.map((section) =>
        Math.max(...term.map(({ text, weight }) => weight * this.match(section, text))),
      );
      const matches = scores.filter((score) => score > 0).length;
      const rarity = Math.log(1 + scores.length / (1 + matches));
      return scores.map((score) => score * rarity);
    }

    match({ chapter, heading, body }, text) {
      const count = body.split(text).length - 1;
      const length = Math.min(body.length / this.averageLength, MAX_RELATIVE_LENGTH);
      let score = count / (count + K1 * (1 - B + B * length));
      if (heading.includes(text)) score += HEADING_WEIGHT;
      if (chapter.includes(text)) score += CHAPTER_WEIGHT;
      return score;
    }
  }

  // Converts text to tokens with a space on either side, so that finding a word or phrase is a substring search.
  function normalize(text) {
    const words = text.normalize("NFKC").toLowerCase().match(/\p{Script=Han}+|[a-z0-9]+/gu) ?? [];
    return ` ${words.flatMap(tokenize).join(" ")} `;
  }

  // Stems an English word. Chinese has no word separators, so it is split into overlapping bigrams instead.
  function tokenize(word) {
    // The stemmer would conflate "limit" with the "Limitations" heading that ends many chapters.
    if (word.startsWith("limitation")) return "limitation";
    if (STOP_WORDS.has(word) || word.length === 1) return word;
    if (!HAN.test(word)) return elasticlunr.stemmer(word);
    return Array.from({ length: word.length - 1 }, (_, i) => word.slice(i, i + 2));
  }

  // Builds the term that matches wherever `second` directly follows `first`.
  function adjacent(first, second) {
    return first.flatMap((a) => second.map((b) => ({ text: a.text.trimEnd() + b.text, weight: a.weight * b.weight })));
  }

  function sectionWeight({ page, doc }, query) {
    // The exact name of a property or command should find its reference entry.
    if (query === doc.title && /[ ._]/.test(query)) return 1;
    if (page.startsWith("zh-CN/") && !HAN.test(query)) return TRANSLATION_WEIGHT;
    return LOOKUP_PAGES.test(page) ? LOOKUP_WEIGHT : 1;
  }

  function diversify(results) {
    const byScore = (a, b) => b.score - a.score;
    const weights = new Map();
    for (const result of results.sort(byScore)) {
      const weight = weights.get(result.page) ?? 1;
      result.score *= weight;
      weights.set(result.page, weight * REPEAT_WEIGHT);
    }
    return results.sort(byScore);
  }

  // mdBook trims and highlights a teaser at spaces, so a Chinese match has to be cut out and set apart for it.
  function excerpt(body, query) {
    const word = query.split(" ").find((word) => HAN.test(word) && body.includes(word));
    if (word === undefined) return body;

    const start = body.indexOf(word);
    return body.substring(start - EXCERPT_RADIUS, start + word.length + EXCERPT_RADIUS).replace(word, " $& ");
  }

  function sum(numbers) {
    return numbers.reduce((total, number) => total + number, 0);
  }
})();
