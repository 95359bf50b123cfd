CREATE TABLE IF NOT EXISTS tenure_receipts (
  scope text COLLATE "C" NOT NULL,
  key text COLLATE "C" NOT NULL,
  step text COLLATE "C" NOT NULL,
  fingerprint text,
  attempt text NOT NULL,
  result bytea,
  result_type text,
  result_attributes text,
  written_at timestamptz NOT NULL,
  PRIMARY KEY (scope, key, step)
);
CREATE INDEX IF NOT EXISTS tenure_receipts_written_at ON tenure_receipts (written_at);
