import js from "@eslint/js";
import { defineConfig, globalIgnores } from "eslint/config";
import typescript from "typescript-eslint";

export default defineConfig(
  globalIgnores(["build", "dist", "src/lease/thread/source.ts", "**/*.{js,mjs}"]),
  js.configs.recommended,
  typescript.configs.strictTypeChecked,
  typescript.configs.stylisticTypeChecked,
  {
    languageOptions: { parserOptions: { projectService: true, tsconfigRootDir: process.cwd() } },
    rules: {
      // An `async` function without `await` turns what it throws into a rejection.
      "@typescript-eslint/require-await": "off",
      // An empty text counts as missing, too.
      "@typescript-eslint/prefer-nullish-coalescing": [
        "error",
        { ignorePrimitives: { string: true } },
      ],
      "no-console": ["error", { allow: ["warn"] }],
      "prefer-const": ["error", { destructuring: "all" }],
    },
  },
  {
    files: ["bench/**", "examples/**", "tests/**"],
    rules: {
      "no-console": "off",
      // node:test gives a promise that a test need not await.
      "@typescript-eslint/no-floating-promises": [
        "error",
        {
          allowForKnownSafeCalls: [
            { from: "package", name: ["test", "describe"], package: "node:test" },
          ],
        },
      ],
    },
  },
  {
    files: ["examples/{checkout,payments}.ts"],
    // @types/node declares `process` as an interface, although it is an EventEmitter.
    rules: { "@typescript-eslint/no-unsafe-class-instance-assignment": "off" },
  },
);
