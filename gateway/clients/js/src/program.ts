// The program's name in advice.

/** How the user starts `psp-edge`. The Python package sets the variable, because its users have no `npx`. */
export const PROGRAM = process.env.PSP_EDGE_PROGRAM ?? 'npx --no psp-edge';
