import type { Key, ReactNode } from 'react';

/** A column. Numbers are aligned right; actions too, and only screen readers get their title. */
export interface Column<Row> {
  title: string;
  cell: (row: Row) => ReactNode;
  kind?: 'number' | 'actions';
  /** Whether a phone leaves it out. */
  wideOnly?: boolean;
}

interface TableProps<Row> {
  label: string;
  rows: readonly Row[];
  rowKey: (row: Row, index: number) => Key;
  columns: (Column<Row> | false)[];
  /** Stands in place of a table without rows. */
  empty?: ReactNode;
  /** Keeps the columns on a phone, where a row is otherwise a block of labelled lines. */
  keepColumns?: boolean;
}

/** A table whose first column names the row. */
export function Table<Row>({ label, rows, rowKey, columns, empty, keepColumns }: TableProps<Row>) {
  if (!rows.length && empty) return empty;
  const shown = columns.filter((column) => column !== false);
  const classes = (column: Column<Row>) => `${column.kind ?? ''} ${column.wideOnly ? 'wide-only' : ''}`;
  return (
    <div className={keepColumns ? 'table' : 'table stacks'} role="group" aria-label={`Table: ${label}`} tabIndex={0}>
      <table aria-label={label}>
        <thead>
          <tr>
            {shown.map((column) => (
              <th key={column.title} scope="col" className={classes(column)}>
                <span className={column.kind === 'actions' ? 'sr-only' : undefined}>{column.title}</span>
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row, index) => (
            <tr key={rowKey(row, index)}>
              {shown.map((column) => (
                <td key={column.title} data-label={column.title} className={classes(column)}>
                  <div>{column.cell(row)}</div>
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}
