/** The settings under {@code tenure.*}, and the beans that are made from them. */
package tenure.spring.autoconfigure;
