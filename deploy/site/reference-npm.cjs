// Prints a reference page of the npm package.
//
//   node reference-npm.cjs api               its exports, from their declarations and comments
//   node reference-npm.cjs command MAIN.js   the help of each command of the compiled program

const { join } = require('node:path');
const { Command } = require('../../gateway/clients/js/node_modules/commander');
// The package builds with TypeScript 7, which lacks this API. The tests have version 6.
const ts = require('../../gateway/clients/tests/node_modules/typescript');

const SOURCE = join(module.path, '../../gateway/clients/js/src');
const LINE_LENGTH = 80;
const API = `# JavaScript API

This page lists everything that the \`psp-edge\` package exports. The [package's
README](../../gateway/clients/js/README.md) shows how to install it, and [Client packages](packages.md) describes the
behavior that it shares with the [Python package](python.md).

\`\`\`js
import { PSP } from 'psp-edge';

const psp = new PSP(); // Reads PSP_ENDPOINT and PSP_API_KEY, or the profile.
\`\`\``;
const COMMAND = `# The psp-edge command

The [npm package](../../gateway/clients/js/README.md) installs this command. Run it as \`npx --no psp-edge\` in the
folder where you installed the package. The [Python package](../../gateway/clients/python/README.md#commands) installs
it as \`psp-edge\`. [Log in by hand](../guides/log-in-by-hand.md) and
[Import and export](../guides/import-and-export.md) show it in use, and [Command line](command-line.md) lists the exit
codes.`;

/** @type {(language: string, code: string) => string} */
const fenced = (language, code) => `\`\`\`${language}\n${code.trim()}\n\`\`\``;
/** @type {(text: string) => string} */
const oneLine = (text) => text.replace(/\s+/g, ' ');
/** @type {(node: ts.Node) => string} */
const commentOf = (node) => ts.getJSDocCommentsAndTags(node)
  .map((doc) => doc.getText().slice('/**'.length, -'*/'.length).replace(/^ *\* ?/gm, '').trim()).join('\n');
/** @type {(node: ts.Declaration) => string} */
const nameOf = (node) => ts.getNameOfDeclaration(node)?.getText() ?? '';
/** @type {(node: ts.Declaration) => boolean} */
const isPublic = (node) => !nameOf(node).startsWith('#') &&
  !(ts.getCombinedModifierFlags(node) & ts.ModifierFlags.NonPublicAccessibilityModifier);

/** @type {(node: ts.SignatureDeclaration, name: string) => string} */
function signatureOf(node, name) {
  // A parameter of the type `never[]` only catches surplus arguments.
  const parameters = node.parameters.filter(({ type }) => type?.getText() !== 'never[]').map((it) => it.getText());
  const head = node.typeParameters ? `${name}<${node.typeParameters.map((it) => it.getText()).join(', ')}>` : name;
  const tail = node.type ? `: ${node.type.getText()}` : '';
  const line = `${head}(${parameters.join(', ')})${tail}`;
  return line.length <= LINE_LENGTH ? line : `${head}(\n${parameters.map((it) => `  ${it},\n`).join('')})${tail}`;
}

/** @type {(members: readonly ts.Declaration[]) => string} */
const fieldsOf = (members) => members.map((member) => {
  const code = oneLine(member.getText()).replace(/;$/, '');
  const span = code.includes('`') ? `\`\` ${code} \`\`` : `\`${code}\``;
  return [`- ${span}`, oneLine(commentOf(member))].filter(Boolean).join('<br>');
}).join('\n');

/**
 * Links the exported types that `code` names.
 * @type {(code: string, types: string[]) => string}
 */
function typesIn(code, types) {
  const used = [...new Set(code.match(/\w+/g))].filter((word) => types.includes(word));
  return used.length ? `Types: ${used.map((name) => `[${name}](#${name.toLowerCase()})`).join(', ')}.` : '';
}

/** @type {(node: ts.Declaration, exported: string[]) => Generator<string>} */
function* describe(node, exported) {
  const name = nameOf(node);
  const types = exported.filter((other) => other !== name);
  yield commentOf(node);
  if (ts.isFunctionDeclaration(node)) yield fenced('ts', signatureOf(node, name));
  if (ts.isTypeAliasDeclaration(node)) {
    yield fenced('ts', node.getText().replace('export ', ''));
    yield typesIn(node.type.getText(), types);
  }
  if (!ts.isInterfaceDeclaration(node) && !ts.isClassDeclaration(node)) return;
  const bases = node.heritageClauses?.flatMap((clause) => clause.types.map((type) => `\`${type.getText()}\``)) ?? [];
  if (bases.length) yield `Extends ${bases.join(', ')}.`;
  const members = [...node.members].filter(isPublic);
  for (const it of members.filter(ts.isConstructorDeclaration)) yield fenced('ts', signatureOf(it, `new ${name}`));
  const fields = members.filter((it) => ts.isInterfaceDeclaration(node) || (ts.isPropertyDeclaration(it) && it.type));
  yield fieldsOf(fields);
  const parameters = members.filter(ts.isConstructorDeclaration).flatMap((it) => it.parameters);
  yield typesIn([...bases, ...[...parameters, ...fields].map((it) => it.getText())].join(), types);
  const methods = members.filter(ts.isMethodDeclaration);
  for (const method of [...new Set(methods.map(nameOf))].sort()) {
    const all = methods.filter((it) => nameOf(it) === method);
    // Callers cannot see the implementation behind overloads.
    const overloads = all.length > 1 ? all.filter(({ body }) => !body) : all;
    const code = overloads.map((it) => signatureOf(it, method)).join('\n');
    yield* [`### ${name}.${method}`, fenced('ts', code), ...overloads.map(commentOf), typesIn(code, types)];
  }
}

/** @type {() => Generator<string>} */
function* api() {
  const files = ts.sys.readDirectory(SOURCE, ['.ts']);
  const program = ts.createProgram(files, { module: ts.ModuleKind.Node16, noLib: true, noResolve: true, types: [] });
  const checker = program.getTypeChecker();
  /** @type {(file: string) => ts.Declaration[]} */
  const exportsOf = (file) => {
    const source = program.getSourceFile(join(SOURCE, file));
    const entry = source && checker.getSymbolAtLocation(source);
    if (!entry) throw new Error(`${file} is not a module of the package`);
    return checker.getExportsOfModule(entry)
      .flatMap((it) => (it.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(it) : it).declarations ?? [])
      .sort((a, b) => nameOf(a).localeCompare(nameOf(b), 'en'));
  };
  const all = exportsOf('index.ts');
  const sections = {
    PSP: all.filter((node) => nameOf(node) === 'PSP'),
    Errors: all.filter((node) => nameOf(node).endsWith('Error')),
    Types: all.filter((node) => !/^PSP$|Error$/.test(nameOf(node))),
    'psp-edge/test': exportsOf('test.ts'),
  };
  yield API;
  for (const [title, nodes] of Object.entries(sections)) {
    yield `## ${title}`;
    for (const node of nodes) {
      if (nameOf(node) !== title) yield `### ${nameOf(node)}`;
      yield* describe(node, all.map(nameOf));
    }
  }
}

/** @type {(command: Command) => Generator<string>} */
function* help(command) {
  let text = '';
  command.configureOutput({
    writeOut: (part) => { text += part; },
    getOutHelpWidth: () => LINE_LENGTH,
    getOutHasColors: () => false,
  }).outputHelp();
  const heading = command.parent?.parent ? `### ${command.parent.name()}` : '##';
  yield command.parent ? `${heading} ${command.name()}` : COMMAND;
  // Every command has --help, so the page lists it only for the program.
  if (command.parent) text = text.replace(/^ +-h, --help .*\n/m, '').replace(/\nOptions:\n(?=\n|$)/, '');
  yield fenced('text', text);
  const visible = command.createHelp().visibleCommands(command);
  for (const child of command.commands.filter((it) => visible.includes(it))) yield* help(child);
}

/** @type {(blocks: Iterable<string>) => void} */
const print = (blocks) => console.log([...blocks].filter(Boolean).join('\n\n'));

if (process.argv[2] === 'api') {
  print(api());
} else {
  // The program parses its arguments as it loads. This yields all commands' help without a process for each.
  Command.prototype.parseAsync = async function () {
    print(help(this));
    return this;
  };
  require(process.argv[3]);
}
