# A web service behind a load balancer, with logs, autoscaling, a nightly job and an alert on failed deployments.
# See docs/how-to/terraform.md. The provider block comes from `quorate env --terraform > provider.tf`;
# add `--endpoint URL` for any cluster but that of `quorate dev`.

terraform {
  required_providers {
    aws = { source = "hashicorp/aws", version = "~> 6.0" }
  }
}

variable "image" {
  description = "An image with busybox."
  default     = "busybox"
}

variable "alert_url" {
  description = "Gets a POST when a deployment fails."
  default     = ""
}

locals {
  name   = "hello"
  alerts = var.alert_url == "" ? 0 : 1
  logs = {
    logDriver = "awslogs"
    options   = { awslogs-group = aws_cloudwatch_log_group.main.name, awslogs-stream-prefix = local.name }
  }
}

# Network

resource "aws_vpc" "main" {
  cidr_block = "10.30.0.0/16"
}

resource "aws_subnet" "main" {
  vpc_id     = aws_vpc.main.id
  cidr_block = "10.30.0.0/24"
}

resource "aws_security_group" "main" {
  name   = local.name
  vpc_id = aws_vpc.main.id
  ingress {
    protocol    = "tcp"
    from_port   = 80
    to_port     = 80
    cidr_blocks = ["0.0.0.0/0"]
  }
  ingress {
    protocol  = "tcp"
    from_port = 8080
    to_port   = 8080
    self      = true
  }
  egress {
    protocol    = "-1"
    from_port   = 0
    to_port     = 0
    cidr_blocks = ["0.0.0.0/0"]
  }
}

resource "aws_lb" "main" {
  name            = local.name
  subnets         = [aws_subnet.main.id]
  security_groups = [aws_security_group.main.id]
}

resource "aws_lb_target_group" "web" {
  name                 = local.name
  vpc_id               = aws_vpc.main.id
  target_type          = "ip"
  protocol             = "HTTP"
  port                 = 8080
  deregistration_delay = 5
  health_check {
    interval          = 6
    healthy_threshold = 2
  }
}

resource "aws_lb_listener" "http" {
  load_balancer_arn = aws_lb.main.arn
  port              = 80
  default_action {
    type             = "forward"
    target_group_arn = aws_lb_target_group.web.arn
  }
}

# The service

resource "aws_ecs_cluster" "main" {
  name = local.name
}

resource "aws_cloudwatch_log_group" "main" {
  name              = "/ecs/${local.name}"
  retention_in_days = 7
}

resource "aws_ecs_task_definition" "web" {
  family                   = local.name
  requires_compatibilities = ["FARGATE"]
  network_mode             = "awsvpc"
  cpu                      = 256
  memory                   = 512
  container_definitions = jsonencode([{
    name             = "web"
    image            = var.image
    command          = ["sh", "-c", "echo hello >/tmp/index.html; trap 'exit 0' TERM; httpd -f -v -p 8080 -h /tmp & wait"]
    portMappings     = [{ containerPort = 8080 }]
    logConfiguration = local.logs
  }])
}

resource "aws_ecs_service" "web" {
  name                  = "web"
  cluster               = aws_ecs_cluster.main.id
  task_definition       = aws_ecs_task_definition.web.arn
  launch_type           = "FARGATE"
  desired_count         = 2
  wait_for_steady_state = true
  deployment_circuit_breaker {
    enable   = true
    rollback = true
  }
  network_configuration {
    subnets         = [aws_subnet.main.id]
    security_groups = [aws_security_group.main.id]
  }
  load_balancer {
    target_group_arn = aws_lb_target_group.web.arn
    container_name   = "web"
    container_port   = 8080
  }
  lifecycle {
    ignore_changes = [desired_count]
  }
  depends_on = [aws_lb_listener.http]
}

resource "aws_appautoscaling_target" "web" {
  service_namespace  = "ecs"
  scalable_dimension = "ecs:service:DesiredCount"
  resource_id        = "service/${aws_ecs_cluster.main.name}/${aws_ecs_service.web.name}"
  min_capacity       = 2
  max_capacity       = 6
}

resource "aws_appautoscaling_policy" "cpu" {
  name               = "cpu"
  policy_type        = "TargetTrackingScaling"
  service_namespace  = aws_appautoscaling_target.web.service_namespace
  scalable_dimension = aws_appautoscaling_target.web.scalable_dimension
  resource_id        = aws_appautoscaling_target.web.resource_id
  target_tracking_scaling_policy_configuration {
    target_value = 60
    predefined_metric_specification {
      predefined_metric_type = "ECSServiceAverageCPUUtilization"
    }
  }
}

# The nightly job and the alert

resource "aws_iam_role" "automation" {
  name = "${local.name}-automation"
  assume_role_policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "sts:AssumeRole", Principal = { Service = ["scheduler.amazonaws.com", "events.amazonaws.com"] } }]
  })
}

resource "aws_iam_role_policy" "automation" {
  role = aws_iam_role.automation.id
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [
      { Effect = "Allow", Action = "ecs:RunTask", Resource = "${aws_ecs_task_definition.web.arn_without_revision}:*" },
      { Effect = "Allow", Action = "events:InvokeApiDestination", Resource = "arn:aws:events:*:*:api-destination/${local.name}/*" },
    ]
  })
}

resource "aws_scheduler_schedule" "report" {
  name                         = "${local.name}-report"
  schedule_expression          = "cron(0 3 * * ? *)"
  schedule_expression_timezone = "Europe/Berlin"
  flexible_time_window {
    mode = "OFF"
  }
  target {
    arn      = aws_ecs_cluster.main.arn
    role_arn = aws_iam_role.automation.arn
    input    = jsonencode({ containerOverrides = [{ name = "web", command = ["echo", "report"] }] })
    ecs_parameters {
      task_definition_arn = aws_ecs_task_definition.web.arn
      launch_type         = "FARGATE"
      tags                = { "quorate:overlap" = "skip", "quorate:time-limit" = "30m" }
      network_configuration {
        subnets         = [aws_subnet.main.id]
        security_groups = [aws_security_group.main.id]
      }
    }
  }
}

resource "aws_cloudwatch_event_connection" "alerts" {
  count              = local.alerts
  name               = local.name
  authorization_type = "API_KEY"
  auth_parameters {
    api_key {
      key   = "X-Sender"
      value = local.name
    }
  }
}

resource "aws_cloudwatch_event_api_destination" "alerts" {
  count               = local.alerts
  name                = local.name
  connection_arn      = aws_cloudwatch_event_connection.alerts[0].arn
  invocation_endpoint = var.alert_url
  http_method         = "POST"
}

resource "aws_cloudwatch_event_rule" "failed" {
  count         = local.alerts
  name          = "${local.name}-failed"
  event_pattern = jsonencode({ source = ["aws.ecs"], resources = [aws_ecs_service.web.id], detail = { eventName = ["SERVICE_DEPLOYMENT_FAILED"] } })
}

resource "aws_cloudwatch_event_target" "failed" {
  count    = local.alerts
  rule     = aws_cloudwatch_event_rule.failed[0].name
  arn      = aws_cloudwatch_event_api_destination.alerts[0].arn
  role_arn = aws_iam_role.automation.arn
  input_transformer {
    input_paths    = { service = "$.resources[0]", reason = "$.detail.reason" }
    input_template = "{\"text\": \"<service>: <reason>\"}"
  }
}

output "url" {
  value = "http://${aws_lb.main.dns_name}/"
}
