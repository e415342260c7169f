FROM nginx:stable
COPY nginx.conf muster-listen.conf /etc/nginx/
COPY start.sh /
CMD ["sh", "/start.sh"]
