// Registers, encodes and decodes with kafkajs's client of schema registries: node kafkajs-registry.js URL
const assert = require("node:assert");
const { SchemaRegistry, SchemaType, COMPATIBILITY } = require("@kafkajs/confluent-schema-registry");

const host = process.argv[2];
const value = { sku: "A-17" };
const schemas = {
  [SchemaType.AVRO]: JSON.stringify({ type: "record", name: "Item", namespace: "js", fields: [{ name: "sku", type: "string" }] }),
  [SchemaType.JSON]: JSON.stringify({ type: "object", properties: { sku: { type: "string" } } }),
  [SchemaType.PROTOBUF]: 'syntax = "proto3"; package js; message Item { string sku = 1; }',
};

async function main() {
  for (const [type, schema] of Object.entries(schemas)) {
    const subject = `js-${type}`;
    const writer = new SchemaRegistry({ host });
    const { id } = await writer.register({ type, schema }, { subject, compatibility: COMPATIBILITY.FULL });
    assert.strictEqual(await writer.getLatestSchemaId(subject), id);
    assert.strictEqual(await writer.getRegistryIdBySchema(subject, { type, schema }), id);
    // A new client has nothing in its cache.
    assert.deepStrictEqual({ ...(await new SchemaRegistry({ host }).decode(await writer.encode(id, value))) }, value);
    const changed = schema.replace("string", type === SchemaType.PROTOBUF ? "double" : "boolean");
    await assert.rejects(writer.register({ type, schema: changed }, { subject, compatibility: COMPATIBILITY.FULL }), /incompatible/);
  }
  console.log("all read");
}

main();
