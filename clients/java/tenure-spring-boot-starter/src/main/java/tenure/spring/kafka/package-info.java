/** Keeps the offset of a Kafka record whose action is in progress. */
package tenure.spring.kafka;
