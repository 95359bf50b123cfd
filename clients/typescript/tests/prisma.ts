/** A Prisma client with one model, as `prisma generate` would make it. That spares its large CLI. */

import { PrismaPg } from "@prisma/adapter-pg";
import { getPrismaClient } from "@prisma/client/runtime/client";
import type pg from "pg";

import type { PrismaClientLike, PrismaTransaction } from "../src/prisma.js";

const COMPILER = "@prisma/client/runtime/query_compiler_fast_bg.postgresql";

const SCHEMA = `datasource db {
  provider = "postgresql"
}
model Item {
  id  Int @id @default(autoincrement())
  key String
}`;
const FIELDS = [
  { name: "id", kind: "scalar", type: "Int" },
  { name: "key", kind: "scalar", type: "String" },
];

export const ITEMS = 'CREATE TABLE "Item" (id serial PRIMARY KEY, key text NOT NULL)';

export interface Models extends PrismaTransaction {
  readonly item: {
    create(query: { data: { key: string } }): Promise<{ id: number; key: string }>;
    count(): Promise<number>;
  };
  $transaction<T>(fn: (tx: Models) => Promise<T>, options?: object): Promise<T>;
}

export function prismaOn(pool: pg.Pool): Models & PrismaClientLike<Models> {
  const PrismaClient = getPrismaClient({
    previewFeatures: [],
    clientVersion: "7",
    engineVersion: "",
    activeProvider: "postgresql",
    inlineSchema: SCHEMA,
    runtimeDataModel: {
      models: { Item: { fields: FIELDS, dbName: null } as never },
      enums: {},
      types: {},
    },
    parameterizationSchema: { strings: [], graph: "AAAA" },
    compilerWasm: {
      importName: "./query_compiler_fast_bg.js",
      getRuntime: () => import(`${COMPILER}.mjs`),
      getQueryCompilerWasmModule: async () => {
        const { wasm } = (await import(`${COMPILER}.wasm-base64.mjs`)) as { wasm: string };
        const { WebAssembly } = globalThis as unknown as {
          WebAssembly: { compile(bytes: Buffer): unknown };
        };
        return WebAssembly.compile(Buffer.from(wasm, "base64"));
      },
    },
  });
  const transactionOptions = { maxWait: 60_000, timeout: 60_000 };
  const schema = process.env["PGOPTIONS"]?.split("search_path=")[1] ?? "public";
  return new PrismaClient({ adapter: new PrismaPg(pool, { schema }), transactionOptions }) as never;
}
