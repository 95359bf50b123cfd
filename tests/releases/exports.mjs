// Prints the exported names of the TypeScript client in a folder, their public members, and the
// positions of their parameters. See interface.py.

import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { resolve } from "node:path";

const ts = createRequire(new URL("../../clients/typescript/", import.meta.url))("typescript");
const folder = resolve(process.argv[2]);
const entries = Object.entries(JSON.parse(readFileSync(`${folder}/package.json`, "utf8")).exports)
  .filter(([, files]) => files.import !== undefined)
  .map(([entry, files]) => [
    entry.replace(".", "tenure"),
    files.import.replace("./dist/esm", `${folder}/src`).replace(/\.js$/, ".ts"),
  ]);
const program = ts.createProgram(
  entries.map(([, file]) => file),
  { module: ts.ModuleKind.NodeNext, strict: true, stripInternal: true },
);
const checker = program.getTypeChecker();

function isOurs(symbol) {
  const declaration = symbol.declarations?.[0];
  return (
    declaration !== undefined &&
    program.isSourceFileFromExternalLibrary(declaration.getSourceFile()) === false &&
    program.isSourceFileDefaultLibrary(declaration.getSourceFile()) === false &&
    (ts.getCombinedModifierFlags(declaration) & ts.ModifierFlags.NonPublicAccessibilityModifier) ===
      0 &&
    !/^(#|__@|prototype$)/.test(symbol.name) &&
    !symbol.getJsDocTags().some((tag) => tag.name === "internal")
  );
}

function printParameters(name, type) {
  for (const signature of [...type.getCallSignatures(), ...type.getConstructSignatures()]) {
    signature.parameters.forEach((_, position) => console.log(`${name}(${position})`));
  }
}

for (const [entry, file] of entries) {
  const module = checker.getSymbolAtLocation(program.getSourceFile(file));
  for (const exported of checker.getExportsOfModule(module)) {
    const name = `typescript ${entry}:${exported.name}`;
    const isAlias = exported.flags & ts.SymbolFlags.Alias;
    const symbol = isAlias ? checker.getAliasedSymbol(exported) : exported;
    console.log(name);
    for (const type of [checker.getTypeOfSymbol(symbol), checker.getDeclaredTypeOfSymbol(symbol)]) {
      printParameters(name, type);
      for (const member of type.getProperties().filter(isOurs)) {
        console.log(`${name}.${member.name}`);
        printParameters(`${name}.${member.name}`, checker.getTypeOfSymbol(member));
      }
    }
  }
}
